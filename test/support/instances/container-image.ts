import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";

/** The reason why containers cannot run on this machine, or null if they can. */
export const CONTAINER_SKIP_REASON =
  process.getuid?.() === 0 && ["/usr/bin/catatonit", "/dev/loop-control"].every((path) => existsSync(path))
    ? null
    : "containers need root, loop devices and what .ci/setup installs";

/** Container entry point that runs the OS parameter `do` as a shell command. */
export const CONTAINER_COMMAND = ["sh", "-c", 'eval "${OSP_DO:-exec sleep 100000}"'];

/** Creates a BusyBox root filesystem archive that includes a file owned by another user. Returns its path. */
export function makeRootArchive(directory: string): string {
  const script = `
    mkdir -p root/bin root/etc root/dev; cd root
    cp /bin/busybox bin/; for name in $(bin/busybox --list); do [ -e bin/$name ] || ln -s busybox bin/$name; done
    echo shipped >etc/note; chown 33:34 etc/note; chmod 4640 etc/note; mknod dev/disk b 8 0
    tar -czf ../root.tar.gz .; cd ..; rm -r root`;
  execFileSync("sh", ["-ec", script], { cwd: directory });
  return join(directory, "root.tar.gz");
}
