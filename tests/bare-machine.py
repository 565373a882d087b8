#!/usr/bin/env python3
"""Runs a command as on a machine that offers little: no root, no sudo, no namespaces and no Landlock.

    tests/bare-machine.py make demo test HAS_NEXTEST=

Root becomes an ordinary user of a user namespace. It loses all privileges, but still owns its files, such as
the toolchain and the build. Needs Linux and libseccomp.
"""

import ctypes
import errno
import os
import subprocess
import sys

ORDINARY_ID = 1000
# From seccomp.h.
ACTION_ALLOW = 0x7FFF0000
ACTION_ERRNO = 0x00050000
DENIED_CALLS = {
    b"landlock_create_ruleset": errno.ENOSYS,
    b"mount": errno.EPERM,
    b"setns": errno.EPERM,
    b"unshare": errno.EPERM,
}


def deny_calls():
    """Filters this process and its children. They can then gain no privileges either."""
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(ACTION_ALLOW))
    for name, error in DENIED_CALLS.items():
        if seccomp.seccomp_rule_add(rules, ACTION_ERRNO | error, seccomp.seccomp_syscall_resolve_name(name), 0):
            sys.exit(f"this libseccomp does not know {name.decode()}; install a newer one")
    if seccomp.seccomp_load(rules):
        sys.exit("this kernel has no seccomp, so it cannot imitate another one")


def main():
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    if os.geteuid() == 0:
        user = [f"--map-user={ORDINARY_ID}", f"--map-group={ORDINARY_ID}"]
        os.execvp("unshare", ["unshare", *user, sys.executable, *sys.argv])
    deny_calls()
    os.environ.pop("STEGCLUSTER_TEST_NO_SKIP", None)
    sys.exit(subprocess.call(sys.argv[1:]))


if __name__ == "__main__":
    main()
