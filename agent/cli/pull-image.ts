import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync } from "node:fs";
import { rm } from "node:fs/promises";
import { join, resolve } from "node:path";
import { promisify } from "node:util";

import { errorCode } from "#shared/lib/system-error-code.ts";

import { CliError } from "./api-client.ts";
import { withProgress } from "./progress-line.ts";

// The CLI pulls a container image once, with the user's own registry logins. Hosts then copy it from each other.

const run = promisify(execFile);
const PULL_TIMEOUT = "2h";
/** The sources of containers-transports(5) that are not a single file. */
const REFERENCE = /^(?:docker:\/\/|oci:|docker-daemon:|containers-storage:)/;
/** As with Docker, a registry on this machine needs no TLS. */
const LOOPBACK_REGISTRY = /^docker:\/\/(?:localhost|127(?:\.\d+){3}|\[::1\])[:/]/;
/** The same image must always give the same archive, or each `muster apply` would add a version. */
const REPRODUCIBLE = "--sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner --mode=a=rX --format=gnu";

export interface PinnedImage {
  /** A reference that names the image by its digest, if its source allows that. */
  readonly reference: string;
  /** A name for the image's archive, which records its tag and digest. */
  readonly name: string;
}

/** Returns skopeo's reference to what a user named, or null if that is not a container image's source. */
export function referenceOf(text: string, directory: string): string | null {
  const path = resolve(directory, text);
  if (existsSync(join(path, "oci-layout"))) return `oci:${path}`;
  if (text.startsWith("oci:")) return `oci:${resolve(directory, text.slice("oci:".length))}`;
  return REFERENCE.test(text) ? text : null;
}

export async function pinImage(reference: string): Promise<PinnedImage> {
  const manifest = await skopeo(["inspect", "--raw"], reference);
  const digest = `sha256:${createHash("sha256").update(manifest).digest("hex")}`;
  const tagged = reference.replace(/@sha256:\w+$/, "");
  return {
    reference: reference.startsWith("docker://") ? `${tagged.replace(/:[\w.-]+$/, "")}@${digest}` : reference,
    name: `${/[\w.:-]{0,120}$/.exec(tagged)?.[0]}@${digest}.tar`,
  };
}

/** Writes an image into `directory` as an OCI archive, and returns its path. */
export async function pullImage({ reference, name }: PinnedImage, directory: string): Promise<string> {
  const [layout, archive] = [join(directory, "layout"), join(directory, name)];
  await withProgress((report) => {
    report(`pulling ${name.replace(/@.*/, "")}`);
    return skopeo(["copy", "--quiet"], reference, `oci:${layout}`);
  });
  await run("tar", [
    "--create",
    ...REPRODUCIBLE.split(" "),
    "--force-local",
    "--file",
    archive,
    "-C",
    layout,
    ".",
  ]);
  await rm(layout, { recursive: true });
  return archive;
}

async function skopeo(command: readonly string[], source: string, ...rest: string[]): Promise<Buffer> {
  const insecure = command[0] === "copy" ? "--src-tls-verify=false" : "--tls-verify=false";
  const options = [...command, ...(LOOPBACK_REGISTRY.test(source) ? [insecure] : [])];
  const args = ["--command-timeout", PULL_TIMEOUT, "--override-os", "linux", ...options, source, ...rest];
  try {
    return (await run("skopeo", args, { encoding: "buffer" })).stdout;
  } catch (error) {
    if (errorCode(error) === "ENOENT")
      throw new CliError("container images are pulled with skopeo; run `apt-get install skopeo`");
    const output = String((error as { readonly stderr: Buffer }).stderr).trim();
    const reason = /level=fatal msg="(.*)"/.exec(output)?.[1]?.replaceAll(String.raw`\"`, '"') ?? output;
    const hint = /unauthorized|denied/i.test(reason) ? "; log in with `skopeo login` or `docker login`" : "";
    throw new CliError(`${source.replace(/@sha256:\w+$/, "")} cannot be pulled: ${reason}${hint}`);
  }
}
