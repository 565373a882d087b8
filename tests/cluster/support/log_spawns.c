// Preloaded into a node by decoder_processes.rs. Appends the arguments of each child process to the
// file $SPAWN_LOG, as one line, before the child starts.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>

int posix_spawnp(pid_t *pid, const char *file, const posix_spawn_file_actions_t *actions,
                 const posix_spawnattr_t *attributes, char *const argv[], char *const envp[]) {
    FILE *log = fopen(getenv("SPAWN_LOG"), "a");
    if (!log) abort();
    for (char *const *argument = argv; *argument; argument++) fprintf(log, "%s ", *argument);
    fputc('\n', log);
    fclose(log);
    __typeof__(posix_spawnp) *real = dlsym(RTLD_NEXT, "posix_spawnp");
    return real(pid, file, actions, attributes, argv, envp);
}
