import type { BundledPackage } from "./bundled-packages.ts";

/** Maps Node's architecture names to Debian's. */
export const ARCHITECTURES: Readonly<Record<string, string>> = { x64: "amd64", arm64: "arm64" };

const MAINTAINER = "muster maintainers <maintainers@muster.invalid>";

/** Generates the package's `DEBIAN/control` file. */
export function control(version: string, architecture: string, kib: number): string {
  return `Package: muster
Version: ${version}
Architecture: ${architecture}
Maintainer: ${MAINTAINER}
Installed-Size: ${kib}
Depends: libc6 (>= 2.28), libgcc-s1, libstdc++6 (>= 8), systemd
Recommends: bash-completion, conntrack, dbus, dnsmasq-base, e2fsprogs, iproute2, nftables, wireguard-go, wireguard-tools
Suggests: age, haproxy, postgresql, pgbackrest, qemu-system-x86, qemu-utils, nbdkit, libnbd-bin, lvm2, runc | crun, catatonit, skopeo, umoci, zstd, ovmf
Section: admin
Priority: optional
Description: cluster manager for replicated databases, containers and VMs
 An agent runs on every host. The agent reports the host's inventory, creates,
 joins or recovers a cluster on a local request, and replicates a registry over
 an encrypted peer mesh. Every agent serves the whole REST API, including the
 APIs that are compatible with existing tools.
 .
 The package includes its own Node.js.
`;
}

/** Generates `/usr/share/doc/muster/copyright` in Debian's machine-readable format. */
export function copyright(own: string, packages: readonly BundledPackage[]): string {
  const others = packages.map(({ name, version, licence, texts }) => {
    const text =
      texts.length === 0
        ? "The package declares this license but does not include its text."
        : texts.join("\n\n");
    return `Files: usr/lib/muster/*\nCopyright: the authors of ${name} ${version}\nLicense: ${licence}\n${indented(text)}`;
  });
  const head =
    "Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/\nUpstream-Name: muster";
  const ours = `Files: *\nCopyright: the authors of muster\nLicense: Apache-2.0\n${indented(own)}`;
  return `${[head, ours, ...others].join("\n\n")}\n`;
}

/** Matches the Apache licence text, which is replaced by a reference to Debian's shared copy. */
const APACHE =
  /^ *Apache License\s+Version 2\.0, January 2004[^]*?(?:limitations under the License\.|END OF TERMS AND CONDITIONS)$/gm;
/** node-forge offers this as an alternative to its BSD license. */
const GPL_2 = /GNU GENERAL PUBLIC LICENSE\s+Version 2, June 1991[^]*?POSSIBILITY OF SUCH DAMAGES\./g;

function indented(text: string): string {
  return text
    .replaceAll(APACHE, "On Debian systems the whole text is in /usr/share/common-licenses/Apache-2.0.")
    .replaceAll(GPL_2, "On Debian systems the text of the GPL is in /usr/share/common-licenses/GPL-2.")
    .trim()
    .split(/\r?\n/)
    .map((line) => (line.trim() === "" ? " ." : ` ${line}`))
    .join("\n");
}

/** Generates the Debian-format changelog (`/usr/share/doc/muster/changelog.gz`). `time` is in epoch seconds. */
export function debianChangelog(version: string, time: number): string {
  const date = new Date(time * 1000).toUTCString().replace("GMT", "+0000");
  return `muster (${version}) stable; urgency=medium\n\n  * See CHANGELOG.md in this directory for the changes.\n\n -- ${MAINTAINER}  ${date}\n`;
}

/** Generates a CycloneDX 1.6 software bill of materials, for vulnerability scanners. */
export function billOfMaterials(version: string, packages: readonly BundledPackage[]): string {
  const component = ({ name, version: of, licence }: BundledPackage): object => {
    const reference =
      name === "node" ? `pkg:generic/node@${of}` : `pkg:npm/${name.replace("@", "%40")}@${of}`;
    return {
      type: name === "node" ? "platform" : "library",
      "bom-ref": reference,
      name,
      version: of,
      purl: reference,
      licenses: [{ expression: licence }],
    };
  };
  const bom = {
    bomFormat: "CycloneDX",
    specVersion: "1.6",
    version: 1,
    metadata: { component: { type: "application", name: "muster", version } },
    components: packages.map(component),
  };
  return `${JSON.stringify(bom, null, 2)}\n`;
}
