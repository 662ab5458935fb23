# Build it in the root of a checkout: docker build -f deploy/Dockerfile -t pubsub-cluster .
# A million saved searches need --shm-size 1g, 5 GiB of memory and 10 GiB of disk:
# see docs/operations/sizing.md.
FROM python:3.14-slim AS base

# For any x86-64 processor with AVX2. Others compile again at each start, unless you pass --build-arg CPU=generic.
FROM base AS amd64
ARG CPU=x86-64-v3
ENV NUMBA_CPU_NAME=$CPU

FROM base AS arm64
ARG CPU=generic
ENV NUMBA_CPU_NAME=$CPU

# BuildKit sets TARGETARCH.
FROM ${TARGETARCH:-amd64}
ENV NUMBA_CPU_FEATURES="" PUBSUB_CLUSTER_CACHE=/opt/pubsub-cache PUBSUB_CLUSTER_DATA=/volume/data

COPY . /src
# Group 0 may write to /volume, for platforms that choose the user. A new volume on /keys takes that folder's owner.
RUN pip install --no-cache-dir --constraint /src/constraints.txt "/src[http]" \
    && pubsub-cluster precompile \
    && install -d -o 10001 -g 0 -m 775 /volume \
    && install -d -o 10001 -g 10001 -m 750 /keys

USER 10001:10001
VOLUME /volume
# So that `backup NAME` writes to the volume.
WORKDIR /volume
EXPOSE 8080
HEALTHCHECK --start-period=120s --timeout=30s CMD ["pubsub-cluster", "status", "--check"]
CMD ["pubsub-cluster", "start", "--http", "0.0.0.0:8080", "--log-format", "json", "--overrides", "/etc/pubsub-cluster/cluster.toml"]
