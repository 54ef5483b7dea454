/** Writes an image with one layer, like `skopeo copy … oci:DIR`. Its content depends on the name and architecture. */
export const SKOPEO = `#!/bin/sh
[ ! -f offline ] || { echo 'time="now" level=fatal msg="no route to host"' >&2; exit 1; }
for to; do from=$image; image=$to; case $to in arm64 | amd64) arch=$to ;; esac; [ "$last" != --dest-shared-blob-dir ] || blobs=$to; last=$to; done
add() {
  printf %s "$1" >blob.$$; sum=$(sha256sum <blob.$$); sum=\${sum%% *}
  mkdir -p "$blobs/sha256"; mv blob.$$ "$blobs/sha256/$sum"
  descriptor="{\\"digest\\":\\"sha256:$sum\\",\\"size\\":\${#1}}"
}
case $from in *only-amd64*) built=amd64 ;; *) built=$arch ;; esac
add "{\\"architecture\\":\\"$built\\",\\"name\\":\\"$from\\"}"; config=$descriptor
add "layer of $from for $arch"
add "{\\"config\\":$config,\\"layers\\":[$descriptor]}"
mkdir -p "\${to#oci:}"
echo "{\\"manifests\\":[$descriptor]}" >"\${to#oci:}/index.json"
echo "$from $arch" >>copied
`;
