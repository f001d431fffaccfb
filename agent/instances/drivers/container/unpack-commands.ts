import { UNPACKED_TREE } from "#agent/privileged/container-config.ts";

// The commands of the tool containers that unpack images. Such a container sees its input in /run/image.

/**
 * Turns an OCI layout, or the file `archive`, into the directory `UNPACKED_TREE`. An archive holds a root file system,
 * an OCI layout or the output of `docker save`. An image with layers also leaves the files config, passwd and group.
 *
 * umoci 0.4 reads no zstd. Without umoci, skopeo's storage does the same work, but copies the tree for each layer.
 */
const UNPACK = String.raw`
  mkdir -p /var/tmp
  echo root:x:0:0::/root:/bin/sh >/etc/passwd
  source=oci:/run/image:image
  if [ -e /run/image/archive ]; then
    mkdir -m 755 "$tree"
    tar --extract --numeric-owner --same-permissions --xattrs --xattrs-include='security.capability' --xattrs-include='user.*' \
      --anchored --exclude='./dev/*' --exclude='dev/*' --file /run/image/archive --directory "$tree"
    [ -e "$tree/manifest.json" ] || [ -e "$tree/oci-layout" ] || exit 0
    mv "$tree" /var/tmp/archive
    if [ -e /var/tmp/archive/manifest.json ]; then source=docker-archive:/run/image/archive; else source=oci:/var/tmp/archive; fi
  fi
  command -v skopeo >/dev/null || { echo 'it has layers, which need "apt-get install skopeo umoci" on the host' && exit 1; }
  copy() { skopeo --insecure-policy copy --quiet "$@"; }
  skopeo inspect --config "$source" >/config
  if command -v umoci >/dev/null; then
    layout=/run/image:image
    if [ -e /run/image/archive ] || [[ $(skopeo inspect --raw "$source") = *+zstd* ]]; then
      layout=/var/tmp/layout:image
      copy --dest-compress-format gzip --dest-compress-level 1 "$source" oci:$layout
    fi
    umoci raw unpack --image $layout "$tree"
  else
    # This variable says that skopeo already runs in a user namespace.
    _CONTAINERS_ROOTLESS_UID=1 copy "$source" 'containers-storage:[vfs@/var/tmp/store+/var/tmp/state]image'
    mv "/var/tmp/store/vfs/dir/$(grep -Po '"layer":"\K\w+' /var/tmp/store/vfs-images/images.json)" "$tree"
    chmod 755 "$tree"
  fi
  rm -rf /var/tmp
  for name in passwd group; do
    if [ -f "$tree/etc/$name" ]; then cat "$tree/etc/$name"; fi >"/$name"
  done`;

export const UNPACK_COMMAND = ["bash", "-eo", "pipefail", "-c", `tree=/${UNPACKED_TREE}${UNPACK}`] as const;

/** Writes an archive's configuration to /config, unconverted: OCI's format lacks Docker's `Healthcheck`. */
export const READ_CONFIG_COMMAND = [
  "bash",
  "-c",
  `mkdir -p /var/tmp; echo root:x:0:0::/root:/bin/sh >/etc/passwd
  for format in docker oci; do skopeo inspect --raw --config $format-archive:/run/image/archive >/config && break; done; true`,
] as const;

/** Copies an unpacked image onto the container's second disk. */
export const COPY_COMMAND = ["cp", "--archive", `/mnt/image/${UNPACKED_TREE}/.`, "/mnt/disk1"] as const;

/** Returns a phrase that follows "the image". */
export function describeFailure(output: string, whenFull: string): string {
  if (/no space left/i.test(output)) return whenFull;
  const lines = output.split("\n").filter((line) => !/^muster: |level=warning|^\s*(?:•|$)/.test(line));
  const [line = ""] = lines;
  return `cannot be unpacked: ${/ msg="(.*)"/.exec(line)?.[1] ?? line.replace(/^\s*⨯ /, "")}`;
}
