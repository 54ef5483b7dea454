"""Writes OCI images for the registry of the rig. A file system is a dictionary of entries by path, so `|` puts one on top of another."""
import hashlib, io, json, os, re, shutil, struct, subprocess, tarfile

RIG = os.environ.get("RIG", "/var/lib/rig")
ROOT = f"{RIG}/rootfs-base"
PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# what `setcap cap_net_bind_service=+ep` writes (linux/capability.h: revision 2, effective, bit 10)
NET_BIND_SERVICE = {"SCHILY.xattr.security.capability": struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0).decode()}


def file(content, mode=0o644, attributes=None):
    return tarfile.REGTYPE, mode, content, attributes


def link(target):
    return tarfile.SYMTYPE, 0o777, target, None


def directory(mode=0o755):
    return tarfile.DIRTYPE, mode, None, None


def copy(path, mode=0o755, attributes=None):
    with open(path, "rb") as source:
        return file(source.read(), mode, attributes)


def output(*argv):
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


def resolved(path):
    """Links can be absolute, so they must be resolved in the root of the hosts."""
    return output("chroot", ROOT, "realpath", path).strip()


def libraries(program):
    """Returns the loader and the libraries of a program of this machine, from the root of the hosts."""
    headers = subprocess.run(["readelf", "-ld", program], capture_output=True, text=True).stdout
    paths = re.findall(r"interpreter: (\S+)\]", headers)
    paths += [f"/usr/lib/x86_64-linux-gnu/{name}" for name in re.findall(r"Shared library: \[(.+)\]", headers)]
    files = {}
    for path in paths:
        source = ROOT + resolved(path)
        files |= libraries(source) | {path[1:]: copy(source)}
    return files


def from_hosts(*paths):
    """Returns these programs, files and directories of the rig's hosts, with their libraries."""
    files = {}
    for path in paths:
        real = resolved(path)
        if os.path.isdir(ROOT + real):
            files |= from_hosts(*(f"{path}/{name}" for name in os.listdir(ROOT + real)))
        elif real != path:
            files |= {path[1:]: link(real)} | ({} if real[1:] in files else from_hosts(real))
        else:
            files |= libraries(ROOT + path) | {path[1:]: copy(ROOT + path)}
    return files


def busybox(program):
    applets = {f"bin/{applet}": link("busybox") for applet in output(program, "--list").split()}
    return applets | {"bin/busybox": copy(program), "usr/bin/env": link("/bin/busybox")}


def layer_of(files):
    layer = io.BytesIO()
    parents = {path[:i]: directory() for path in files for i, letter in enumerate(path) if letter == "/"}
    with tarfile.open(fileobj=layer, mode="w", format=tarfile.PAX_FORMAT) as tar:
        for path, (kind, mode, content, attributes) in sorted((parents | files).items()):
            entry = tarfile.TarInfo(path)
            entry.type, entry.mode, entry.pax_headers = kind, mode, attributes or {}
            if kind == tarfile.SYMTYPE:
                entry.linkname = content
            if kind == tarfile.REGTYPE:
                entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content) if kind == tarfile.REGTYPE else None)
    return layer.getvalue()


def write_image(key, references, layers, config):
    """Writes the layout $RIG/images/KEY, with these file systems as its layers, the lowest first. The registry serves it at once."""
    layout = f"{RIG}/images/{key}"
    shutil.rmtree(layout, ignore_errors=True)
    os.makedirs(f"{layout}/blobs/sha256")

    def write(path, content):
        with open(f"{layout}/{path}", "wb") as target:
            target.write(content)

    def blob(kind, content):
        digest = hashlib.sha256(content).hexdigest()
        write(f"blobs/sha256/{digest}", content)
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": f"sha256:{digest}", "size": len(content)}

    def as_json(value):
        return json.dumps(value, sort_keys=True).encode()

    def names(reference):
        return {"io.containerd.image.name": reference, "org.opencontainers.image.ref.name": reference.rsplit(":", 1)[1]}

    platform = {"architecture": "amd64", "os": "linux"}
    blobs = [blob("layer.v1.tar", layer_of(files)) for files in layers]
    rootfs = {"type": "layers", "diff_ids": [layer["digest"] for layer in blobs]}
    settings = blob("config.v1+json", as_json({**platform, "config": {"Env": [PATH], "WorkingDir": "/", **config}, "rootfs": rootfs}))
    header = {"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json"}
    manifest = blob("manifest.v1+json", as_json({**header, "config": settings, "layers": blobs}))
    manifests = [{**manifest, "platform": platform, "annotations": names(reference)} for reference in references]
    write("oci-layout", as_json({"imageLayoutVersion": "1.0.0"}))
    write("index.json", as_json({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": manifests}))
    print(*references, flush=True)
