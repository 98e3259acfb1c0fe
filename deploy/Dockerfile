# The image is one static program and nothing else: no shell, no libraries.
#   docker build -f deploy/Dockerfile -t mapgossip .
# The same source and the same Go version give the same program, byte for byte.
# The revision comes from .git, which must be in the context.
ARG GO_VERSION=1.26
FROM golang:${GO_VERSION} AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
RUN CGO_ENABLED=0 go build -trimpath -buildvcs=true -o /mapgossip ./cmd/mapgossip

FROM scratch
COPY --from=build /mapgossip /mapgossip
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/
# Members talk on 7946, Prometheus asks 7948; commands and the page stay on loopback.
EXPOSE 7946/tcp 7946/udp 7948/tcp
# Pins are root's as a rule. Give it CAP_BPF and CAP_PERFMON, no more, and
# /sys/fs/bpf of the host. agent.yaml beside this file is an example:
#   docker run --network host --cap-drop ALL --cap-add BPF --cap-add PERFMON --tmpfs /run/mapgossip \
#     --mount type=bind,source=/sys/fs/bpf,target=/sys/fs/bpf,bind-propagation=rslave \
#     --mount type=bind,source=/etc/mapgossip,target=/etc/mapgossip \
#     --mount type=bind,source=/var/lib/mapgossip,target=/var/lib/mapgossip \
#     mapgossip agent --config /etc/mapgossip/agent.yaml
# The agent needs /etc/mapgossip/keyring, and the volume keeps its state for the next container.
# Docker before 23 and Podman before 5.2 refuse bpf(2) to CAP_BPF: only there, add
# --security-opt seccomp=unconfined.
USER 0:0
HEALTHCHECK --interval=30s --timeout=10s CMD ["/mapgossip", "maps"]
ENTRYPOINT ["/mapgossip"]
CMD ["agent"]
