#!/usr/bin/env python3
"""images.py DIR: creates the images of the rig whose programs are in DIR.

Each image has the layers, user, entrypoint, file capabilities and programs of its upstream Dockerfile, and no more: a manifest that works
here must work with the real image. Of a base like Debian or Alpine, only the shell and the listed programs are included. Programs that
are linked dynamically also get their libraries. Tags are those that `bootstrap` and kubeadm use for the Kubernetes version in DIR, so only the
tags of Kubernetes itself are the versions of the programs."""
import json, os, re, sys, tempfile

sys.dont_write_bytecode = True
from oci import NET_BIND_SERVICE, RIG, ROOT, busybox, copy, directory, file, from_hosts, libraries, link, output, write_image

WELCOME = b"<!DOCTYPE html>\n<html><head><title>Welcome to nginx!</title></head><body><h1>Welcome to nginx!</h1></body></html>\n"
USERS = {"root": 0, "haproxy": 99, "nonroot": 65532, "nobody": 65534}


def step(name):
    """A layer whose files nothing here reads."""
    return {f"usr/share/doc/{name}/copyright": file(b"")}


def certificates():
    return {"etc/ssl/certs/ca-certificates.crt": copy(f"{ROOT}/etc/ssl/certs/ca-certificates.crt", 0o644)}


def distroless():
    """GoogleContainerTools/distroless: static/static.bzl, a layer for each package and for each generated file."""
    return [
        *map(step, ["base-files", "netbase", "tzdata", "media-types", "rootfs"]),
        {"etc/passwd": file("".join(f"{name}:x:{id}:{id}::/:/sbin/nologin\n" for name, id in USERS.items()).encode())},
        {"root": directory(0o700)},
        {"etc/group": file("".join(f"{name}:x:{id}:\n" for name, id in USERS.items()).encode())},
        {"tmp": directory(0o1777)},
        {"etc/nsswitch.conf": file(b"hosts: files dns\n")},
        step("os-release"),
        certificates(),
    ]


def flat(*layers):
    return {path: entry for layer in layers for path, entry in layer.items()}


def alpine():
    return [flat(*distroless(), busybox(f"{RIG}/bin/busybox"))]


def iptables(folder, *kinds):
    return [f"{folder}{family}tables{kind}{end}" for family in ("ip", "ip6") for kind in kinds for end in ("", "-save", "-restore")]


def netfilter():
    return from_hosts(*iptables("/usr/sbin/", "", "-nft"), "/usr/lib/x86_64-linux-gnu/xtables", "/usr/sbin/nft", "/etc/protocols")


def distroless_iptables():
    # its last stage copies everything into one layer
    return [flat(*distroless(), netfilter(), from_hosts("/usr/sbin/conntrack", "/usr/sbin/ipset", "/usr/sbin/modprobe"))]


def flannel():
    return [*alpine(), step("apk-upgrade"), netfilter(), step("wireguard-tools")]


def kube_router():
    tools = [f"/usr/sbin/{name}" for name in ("ipset", "ip", "ipvsadm", "conntrack")]
    packages = netfilter() | from_hosts(*iptables("/usr/sbin/", "-legacy"), *tools, "/bin/bash")
    return [*alpine(), packages, *map(step, ["bashrc", "profile", "vimrc", "motd", "cni-install"])]


def wrapper_links():
    """`/iptables-wrapper install` creates its links next to itself, outside of PATH. So `iptables` is always Alpine's default, nft."""
    return {name: link("/iptables-wrapper") for name in iptables("", "")}


def haproxy():
    debian = flat(*distroless(), {"bin/sh": link("/usr/bin/dash")}, from_hosts("/usr/bin/dash"))
    entrypoint = {"usr/local/bin/docker-entrypoint.sh": file(b'#!/bin/sh\nexec "$@"\n', 0o755)}
    return [debian, step("ca-certificates"), step("useradd"), from_hosts("/usr/sbin/haproxy"), entrypoint, {"var/lib/haproxy": directory()}]


def keepalived():
    # curl is removed after the build, so `wget` and `ip` are those of BusyBox; Debian's keepalived does not start without its options
    return [*alpine(), from_hosts("/usr/sbin/keepalived", "/etc/keepalived/keepalived.config-opts")]


def nginx():
    return [flat(*distroless()), {"usr/share/nginx/html/index.html": file(WELCOME)}]


def has_etcdutl(tag):
    """Until 3.5.21 and 3.6.4, Kubernetes built etcd's image itself. Later tags are copies of etcd's own (kubernetes/k8s.io#8530)."""
    minor, patch = map(int, re.match(r"3\.(\d+)\.(\d+)", tag).groups())
    return patch > {5: 21, 6: 4}.get(minor, -1)


def image(repository, source, base, programs, entrypoint=None, *, cmd=None, user=None, workdir=None, setcap=None, above=(), tags=(),
          when=lambda tag: True):
    """base: returns its layers. programs: their paths in the image, or PATH=NAME if the name in DIR differs; each is a layer, unless a comma
    joins them. setcap: the one with cap_net_bind_service=+ep. above: the layers after the programs."""
    config = {"Entrypoint": entrypoint and [entrypoint], "Cmd": cmd and [cmd], "User": user, "WorkingDir": workdir}
    copies = [{path.split("=")[0]: re.split("[/=]", path)[-1] for path in layer.split(",")} for layer in programs.split()]
    return repository, source, base, copies, {key: value for key, value in config.items() if value}, setcap, above, tags, when


K8S = "registry.k8s.io"
SERVER = "kubernetes/kubernetes: build/server-image/Dockerfile"
RUNNER = "/go-runner=kube-log-runner"
BIN = "/usr/local/bin"
with open(os.path.join(os.path.dirname(os.path.realpath(__file__)), "../../src/kubernetes/versions.json")) as defaults:
    VERSIONS = json.load(defaults)
TAGS = {name: (each["tag"],) for name, each in VERSIONS["images"].items()}
# for scenarios that start with an earlier release
TAGS["flannel"] += ("v0.28.10", "v0.28.9")
TAGS["flannel-cni-plugin"] += ("v1.9.1-flannel3",)
TAGS["haproxy"] += ("3.4.4",)
TAGS["kube-router"] += ("v2.11.1",)
TAGS["kube-vip"] += ("v1.2.4", "v1.2.3")
# also the default of containerd 1, and the one in mkrootfs.sh
PAUSE = tuple(dict.fromkeys(["3.8", *(each["pause"] for each in VERSIONS["kubernetes"].values()), "3.10.2"]))

# repository, upstream Dockerfile, base, programs, entrypoint
IMAGES = [
    image(f"{K8S}/kube-apiserver", "kubernetes/kubernetes: build/server-image/kube-apiserver/Dockerfile",
          distroless, f"{RUNNER} {BIN}/kube-apiserver", "/go-runner", setcap="kube-apiserver"),
    image(f"{K8S}/kube-controller-manager", SERVER,
          distroless, f"{RUNNER} {BIN}/kube-controller-manager", "/go-runner"),
    image(f"{K8S}/kube-scheduler", SERVER,
          distroless, f"{RUNNER} {BIN}/kube-scheduler", "/go-runner"),
    image(f"{K8S}/kube-proxy", f"{SERVER}, on kubernetes/release: images/build/distroless-iptables",
          distroless_iptables, f"{RUNNER} {BIN}/kube-proxy", "/go-runner"),
    image(f"{K8S}/pause", "kubernetes/kubernetes: build/pause/Dockerfile",
          list, "/pause", "/pause", user="65535:65535", tags=PAUSE),
    image(f"{K8S}/etcd", "etcd-io/etcd: Dockerfile",
          distroless, f"{BIN}/etcd {BIN}/etcdctl {BIN}/etcdutl", cmd=f"{BIN}/etcd", when=has_etcdutl,
          above=[{"var/etcd": directory()}, {"var/lib/etcd": directory()}]),
    image(f"{K8S}/etcd", "kubernetes/kubernetes: cluster/images/etcd, until 1.34",
          lambda: [*distroless(), step("go-runner"), step("bash-static")], f"{BIN}/etcd,{BIN}/etcdctl", above=[step("cp"), step("migrate")],
          when=lambda tag: not has_etcdutl(tag)),
    image(f"{K8S}/coredns/coredns", "coredns/coredns: Dockerfile",
          lambda: [*distroless(), certificates()], "/coredns", "/coredns", user="nonroot:nonroot", setcap="coredns"),
    image("ghcr.io/kube-vip/kube-vip", "kube-vip/kube-vip: Dockerfile",
          lambda: [certificates()], "/kube-vip", "/kube-vip", tags=TAGS["kube-vip"]),
    image("ghcr.io/flannel-io/flannel", "flannel-io/flannel: images/Dockerfile",
          flannel, "/opt/bin/flanneld /opt/bin/install-conf", "/opt/bin/flanneld", tags=TAGS["flannel"],
          above=[step("mk-docker-opts"), step("iptables-wrapper"), step("iptables-check"), step("iptables-links")]),
    image("ghcr.io/flannel-io/flannel-cni-plugin", "flannel-io/flannel: Documentation/kube-flannel.yml, which copies /flannel with `cp`",
          alpine, "/flannel", tags=TAGS["flannel-cni-plugin"]),
    image("docker.io/cloudnativelabs/kube-router", "cloudnativelabs/kube-router: Dockerfile, without gobgp, curl and the CNI plugins",
          kube_router, f"{BIN}/kube-router /iptables-wrapper", f"{BIN}/kube-router", workdir="/root", tags=TAGS["kube-router"],
          above=[step("cni-plugins"), step("arch-check"), wrapper_links(), step("workdir")]),
    image("docker.io/library/haproxy", "docker-library/haproxy: Dockerfile.template",
          haproxy, "", "docker-entrypoint.sh", user="haproxy", tags=TAGS["haproxy"]),
    image("docker.io/osixia/keepalived", "osixia/container-keepalived: Dockerfile, without the service manager of its base",
          keepalived, "", tags=TAGS["keepalived"]),
    image("quay.io/brancz/kube-rbac-proxy", "brancz/kube-rbac-proxy: Dockerfile",
          distroless, f"{BIN}/kube-rbac-proxy", f"{BIN}/kube-rbac-proxy", user="65532:65532", tags=TAGS["kube-rbac-proxy"]),
    # workloads of the scenarios: no manifest of `bootstrap` uses them
    image("docker.io/prom/prometheus", "prometheus/prometheus: Dockerfile",
          alpine, "/bin/prometheus", "/bin/prometheus", user="nobody", tags=("v3.5.0",)),
    image(f"{K8S}/metrics-server/metrics-server", "kubernetes-sigs/metrics-server: Dockerfile",
          distroless, "/metrics-server", "/metrics-server", user="65534", tags=("v0.8.0",)),
    image("docker.io/rancher/local-path-provisioner", "rancher/local-path-provisioner: package/Dockerfile",
          lambda: [certificates()], "/usr/bin/local-path-provisioner", cmd="/usr/bin/local-path-provisioner", tags=("v0.0.37",)),
    image("docker.io/library/busybox", "docker-library/busybox: Dockerfile",
          alpine, "", cmd="sh", tags=("1.37.0",)),
    image(f"{K8S}/kms-plugin", "none: any KMS v2 plugin",
          distroless, "/kms-plugin", "/kms-plugin", tags=("e2e",)),
    image("docker.io/library/nginx", "none: static-web/ serves the welcome page",
          nginx, f"{BIN}/nginx=static-web", f"{BIN}/nginx", tags=("latest",)),
]


def used_by_default(programs):
    """Returns the images that kubeadm and `bootstrap` use for the Kubernetes version of these programs."""
    version = output(f"{programs}/kubelet", "--version").split()[1]
    bootstrap = ["node", os.path.join(os.path.dirname(os.path.realpath(__file__)), "../../dist/bootstrap.cjs")]
    with tempfile.TemporaryDirectory() as cluster:
        output(*bootstrap, "init", "--dir", cluster, "--node", "cp1=10.0.0.11", "--set", f"spec.kubernetesVersion={version}")
        ours = output(*bootstrap, "images", "list", "--dir", cluster)
    return (ours + output(f"{programs}/kubeadm", "config", "images", "list", "--kubernetes-version", version)).split()


def main(programs):
    used = used_by_default(programs)
    if any(name.startswith(f"{K8S}/etcd:3.6.") for name in used):
        used += [f"{K8S}/etcd:3.6.4-0", f"{K8S}/etcd:3.6.16-0"]  # those of kubeadm 1.34.0 and of earlier releases
    if any(name.startswith(f"{K8S}/etcd:3.7.") for name in used):
        used.append(f"{K8S}/etcd:3.7.3-0")
    if f"{K8S}/coredns/coredns:v1.14.7" in used:
        used.append(f"{K8S}/coredns/coredns:v1.14.6")
    for repository, _, base, copies, config, setcap, above, tags, when in IMAGES:
        tags = tags or sorted({name.split(":")[1] for name in used if name.startswith(f"{repository}:")})
        tags = list(filter(when, tags))
        if not tags or not all(os.path.exists(f"{programs}/{name}") for name in flat(*copies).values()):
            continue

        def program(path, name):
            source = f"{programs}/{name}"
            return libraries(source) | {path[1:]: copy(source, attributes=NET_BIND_SERVICE if name == setcap else None)}

        layers = [*base(), *(flat(*(program(*each) for each in layer.items())) for layer in copies), *above]
        write_image(f"{os.path.basename(repository)}:{tags[-1]}", [f"{repository}:{tag}" for tag in tags], layers, config)


if __name__ == "__main__":
    main(os.path.realpath(sys.argv[1])) if len(sys.argv) == 2 else sys.exit(__doc__)
