# An image with one static binary and nothing else. Build it in the repository, after `make static`:
#   docker build -t stegcluster -f packaging/docker/Dockerfile .
# For arm64, add `--platform linux/arm64 --build-arg ARCH=aarch64`.
# podman also needs `--format docker`, because its default format has no HEALTHCHECK.
FROM scratch
ARG ARCH=x86_64
ARG BINARY=target/${ARCH}-unknown-linux-gnu/release/stegcluster
COPY ${BINARY} /stegcluster
# The user needs to own /data, but must not be root. A new volume gets the owner of the directory that
# it covers. Without a shell, only COPY can create a directory.
COPY --chown=65532:65532 packaging/docker/data /data
COPY --chown=65532:65532 packaging/docker/data /tmp
WORKDIR /data
# A node without --data-dir keeps its data on the volume too.
ENV XDG_DATA_HOME=/data
USER 65532:65532
VOLUME /data
EXPOSE 8081 5001
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["/stegcluster", "healthcheck", "--solo"]
ENTRYPOINT ["/stegcluster"]
# `docker exec CONTAINER /stegcluster status` prints the link to the dashboard, with the node's token.
# Before the first start, run the image once with the arguments `init --data-dir /data/node`.
CMD ["serve", "--listen", "0.0.0.0:8081", "--data-dir", "/data/node"]
