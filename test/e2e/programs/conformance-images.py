#!/usr/bin/env python3
"""Creates the images that the conformance tests of Kubernetes 1.34 run, for the rig's registry.

  RIG=/var/lib/rig test/e2e/programs/conformance-images.py DIR

DIR contains static builds of agnhost, nnp, sample-apiserver and busybox. Programs that the tests call in containers, such as dig and curl,
are copied from the root file system of the rig's hosts. The names and tags are from test/utils/image/manifest.go of Kubernetes, and the
layouts from the Dockerfiles in its test/images."""
import json, os, sys, tempfile

if len(sys.argv) != 2:
    sys.exit(__doc__)
DIR = os.path.realpath(sys.argv[1])

missing = [name for name in ("agnhost", "nnp", "sample-apiserver", "busybox") if not os.path.exists(f"{DIR}/{name}")]
if missing:
    sys.exit(f"{', '.join(missing)} not found in {DIR}")

sys.dont_write_bytecode = True
sys.path.append(os.environ.get("RIG_SCRIPTS", os.path.join(os.path.dirname(os.path.realpath(__file__)), "../../rig")))
from images import WELCOME
from oci import RIG, busybox, copy, directory, file, from_hosts, link, output, write_image


def porter_certificate():
    """`agnhost porter` serves TLS with these files. StatefulSet tests also move the certificate to make a pod unready."""
    with tempfile.TemporaryDirectory() as temp:
        output(*"openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=localhost".split(), "-keyout", f"{temp}/key", "-out", f"{temp}/crt")
        return {f"localhost.{end}": copy(f"{temp}/{end}", 0o644) for end in ("crt", "key")}


def image(name, tag, files, **config):
    # the label gives each tag its own image ID, for tests that update the image of a container
    write_image(f"conformance-{name}-{tag}", [f"registry.k8s.io/e2e-test-images/{name}:{tag}"], [files], {"Labels": {"version": tag}, **config})


BUSYBOX = busybox(f"{DIR}/busybox") | {
    "etc/passwd": file(b"root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/home:/bin/false\n"),
    "etc/group": file(b"root:x:0:\nnobody:x:65534:\n"),
    "etc/nsswitch.conf": file(b"hosts: files dns\n"),
    **{path: directory() for path in ("home", "root", "var")},
    "tmp": directory(0o1777),
}
# The shell of busybox can prefer its own applets to programs in PATH, but the tests need the options of OpenBSD's nc.
TOOLS = BUSYBOX | from_hosts(*(f"/usr/bin/{name}" for name in "bash curl dig getent nc ss".split())) | {f"bin/{name}": link("/usr/bin/bash") for name in ("sh", "bash")}
AGNHOST = TOOLS | porter_certificate() | {
    "agnhost": copy(f"{DIR}/agnhost"),
    "agnhost-2": link("agnhost"),
    "uploads": directory(),
    "etc/passwd": file(BUSYBOX["etc/passwd"][2] + b"user-defined-in-image:x:1000:1000::/home:/bin/sh\n"),
    "etc/group": file(BUSYBOX["etc/group"][2] + b"user-defined-in-image:x:1000:\ngroup-defined-in-image:x:50000:user-defined-in-image\n"),
}
NGINX = BUSYBOX | {"usr/sbin/nginx": copy(f"{RIG}/bin/static-web"), "usr/share/nginx/html/index.html": file(WELCOME)}
# StatefulSet tests move this file to make a pod unready
HTTPD = BUSYBOX | {"usr/local/apache2/htdocs/index.html": file(b"<html><body><h1>It works!</h1></body></html>\n")}

image("busybox", "1.37.0-1", BUSYBOX, Cmd=["sh"])
image("jessie-dnsutils", "1.7", TOOLS, Cmd=["bash"])
image("nonewprivs", "1.3", BUSYBOX | {"usr/local/bin/nnp": copy(f"{DIR}/nnp", 0o6755)}, Cmd=["nnp"])
image("sample-apiserver", "1.29.2", BUSYBOX | {"sample-apiserver": copy(f"{DIR}/sample-apiserver")}, Entrypoint=["/sample-apiserver"])
image("agnhost", "2.56", AGNHOST, Entrypoint=["/agnhost"], Cmd=["pause"])
for tag in ("1.14-4", "1.15-4"):
    image("nginx", tag, NGINX, Cmd=["nginx"])
for tag in ("2.4.38-4", "2.4.39-4"):
    # as PID 1, httpd would ignore SIGTERM
    image("httpd", tag, HTTPD, Cmd=["sh", "-c", "trap exit TERM; httpd -f -h /usr/local/apache2/htdocs & wait"])
for name in ("kitten", "nautilus"):
    data = file(json.dumps({"image": f"{name}.jpg"}).encode())
    image(name, "1.7", AGNHOST | {"data.json": data}, Entrypoint=["/agnhost"], Cmd=["test-webserver"])
