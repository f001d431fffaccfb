import { execFile, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";

export const REGISTRY_PROGRAM = "/opt/muster-tests/docker-registry";

export const OCI_SKIP_REASON = [REGISTRY_PROGRAM, "/usr/bin/skopeo", "/usr/bin/umoci"].every((path) =>
  existsSync(path),
)
  ? null
  : "OCI images need what .ci/setup installs";

/**
 * Builds an image of two layers with umoci, as an OCI layout. Its program prints what it was given, and then which
 * signal stopped it. The second layer deletes a file, empties a directory and replaces a link to the host's files.
 */
export function makeOciLayout(directory: string): string {
  const script = String.raw`
    image=layout:1; umoci init --layout layout; umoci new --image $image
    mkdir -p one/bin one/etc one/opt/shop/bin one/old/deep one/run/shop outside; cd one
    cp /bin/busybox bin/; for name in $(bin/busybox --list); do [ -e bin/$name ] || ln -s busybox bin/$name; done
    echo 'app:x:1000:1001::/srv/app:/bin/sh' >etc/passwd; printf 'app:x:1001:\nstaff:x:50:app\n' >etc/group
    touch deleted old/deep/file; ln -s "$PWD/../outside" link; chown 1000 run/shop; chown 1000:1001 run; echo secret >etc/private; chmod 600 etc/private
    cp /bin/busybox opt/cat; setcap cap_dac_override=ep opt/cat
    cd ..; tar -c --xattrs -f one.tar -C one .; umoci raw add-layer --image $image one.tar
    mkdir -p two/old two/link two/opt/shop/bin; touch two/.wh.deleted two/old/.wh..wh..opq two/old/new two/link/file
    cat >two/opt/shop/bin/shop <<'END'
#!/bin/sh
trap 'echo stopped by QUIT; exit' QUIT
echo "runs $* as $(id -u):$(id -G) in $PWD for $MODE at $HOME" >/dev/stdout
sleep 100000 & wait
END
    chmod +x two/opt/shop/bin/shop; tar -c -f two.tar -C two .; umoci raw add-layer --image $image two.tar
    umoci config --image $image --config.entrypoint shop --config.cmd serve --config.user app --config.stopsignal SIGQUIT \
      --config.env PATH=/opt/shop/bin:/bin --config.env MODE=live --config.workingdir /opt/shop
    rm -r one two one.tar two.tar`;
  execFileSync("sh", ["-ec", script], { cwd: directory });
  return join(directory, "layout");
}

/** Runs Debian's registry on loopback. Only the user `ci`, with the password `s3cret`, may use it. */
export async function startRegistry(
  directory: string,
): Promise<AsyncDisposable & { readonly address: string }> {
  const [config, logins] = [join(directory, "registry.yml"), join(directory, "htpasswd")];
  const hash = execFileSync("perl", ["-e", "print crypt('s3cret', '$2b$04$' . 'u' x 22)"], {
    encoding: "utf8",
  });
  await writeFile(logins, `ci:${hash}\n`);
  const settings = {
    version: 0.1,
    http: { addr: "127.0.0.1:0" },
    storage: { filesystem: { rootdirectory: join(directory, "registry") } },
    auth: { htpasswd: { realm: "tests", path: logins } },
    log: { accesslog: { disabled: true } },
  };
  await writeFile(config, JSON.stringify(settings));
  const server = spawn(REGISTRY_PROGRAM, ["serve", config], { stdio: ["ignore", "ignore", "pipe"] });
  const exited = once(server, "exit");
  const address = await new Promise<string>((resolve, reject) => {
    let output = "";
    server.stderr.on("data", (chunk: Buffer) => {
      output += String(chunk);
      const [, found] = /listening on ([\d.:]+)/.exec(output) ?? [];
      if (found !== undefined) resolve(found);
    });
    server.once("exit", () => reject(new Error(output)));
  });
  return {
    address,
    async [Symbol.asyncDispose]() {
      server.kill();
      await exited;
    },
  };
}

type DebianImage = "nginx" | "postgres" | "python" | "mariadb" | "gitea" | "wordpress" | "redmine";

/** Returns an OCI layout with the given tags. The first call for them on a machine takes minutes. */
export async function debianImages(
  tags: readonly DebianImage[] = ["nginx", "postgres", "python"],
): Promise<string> {
  const directory = join("/var/tmp/muster-images", tags.join("-"));
  await promisify(execFile)(join(import.meta.dirname, "debian-images.sh"), [directory, ...tags]);
  return join(directory, "layout");
}
