# `make build` has jemalloc's makefile read this file, through the variable MAKEFILES. That makefile
# compiles each source file three times, but only the objects `*.pic.o` are linked.
%.o: CFLAGS += $(if $(filter %.pic.o,$@),,-O0)
