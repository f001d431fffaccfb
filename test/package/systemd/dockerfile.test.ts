import { execFile } from "node:child_process";
import { mkdtempDisposable, readFile, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { promisify } from "node:util";

import { expect, test } from "vitest";

import { baseSystem } from "./hosts.ts";
import { builtPackage, ROOT } from "./package-setup.ts";

// Emulates a build of packaging/container/Dockerfile with overlay mounts, using one base system for all stages.

const deb = builtPackage();

interface Step {
  readonly word: string;
  readonly rest: string;
}

async function stepsOf(file: string): Promise<readonly Step[]> {
  const text = (await readFile(file, "utf8")).replaceAll(/^#.*\n/gm, "").replaceAll("\\\n", " ");
  return text
    .split("\n")
    .filter((line) => line.trim() !== "")
    .map((line) => ({ word: line.split(" ", 1)[0] ?? "", rest: line.slice(line.indexOf(" ") + 1) }));
}

/** Returns the shell commands for a Dockerfile instruction. `$root` is the current stage's directory. */
function toShellCommands({ word, rest }: Step): string {
  if (word === "FROM") {
    const [, , name = "last"] = rest.split(" ");
    return `root=$dir/${name}; mkdir -p $root $dir/new-${name} $dir/work-${name}
      mount -t overlay ${name} -o lowerdir=$tree,upperdir=$dir/new-${name},workdir=$dir/work-${name} $root`;
  }
  if (word === "COPY") {
    const [, from, what = "", to = ""] = /^(?:--from=(\S+) )?(\S+) (\S+)$/.exec(rest) ?? [];
    const source = from === undefined ? "$context" : `$dir/${from}`;
    return from === undefined
      ? `mkdir -p $root${to}; cp ${source}/${what} $root${to}`
      : `mkdir -p $root${to}; cp -a ${source}${what}/. $root${to}`;
  }
  if (word === "RUN") return `chroot $root /bin/sh -c '${rest.replaceAll("'", `'\\''`)}'`;
  return "";
}

test.skipIf(deb === "")("the container image's agent creates a cluster and stops gracefully", async () => {
  await using dir = await mkdtempDisposable("/var/tmp/muster-container-");
  const steps = await stepsOf(join(ROOT, "packaging/container/Dockerfile"));
  const valueOf = (word: string): string => steps.findLast((step) => step.word === word)?.rest ?? "";
  const argv = [...JSON.parse(valueOf("ENTRYPOINT")), ...JSON.parse(valueOf("CMD"))] as readonly string[];
  const check = JSON.parse(valueOf("HEALTHCHECK").replace(/^CMD /, "")) as readonly string[];
  const script = join(dir.path, "script");
  await writeFile(
    script,
    `set -eu
    tree=$1 context=$2 dir=$3
    mount -t tmpfs layers $dir
    ${steps.map(toShellCommands).join("\n")}
    ip link set lo up
    ip link add lan type bridge
    ip address add 10.88.1.1/24 dev lan
    ip link set lan up
    mount --bind /proc $root/proc
    inside="env --ignore-environment PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot --userspec=${valueOf("USER")} $root"
    $inside ${argv.join(" ")} >$dir/log & agent=$!
    for _ in $(seq 300); do $inside ${check.join(" ")} >/dev/null 2>&1 && break; sleep 0.1; done
    $inside muster up my.cluster --hosts 1
    $inside ${check.join(" ")}
    kill $agent; wait $agent || { cat $dir/log; exit 1; }`,
  );
  const unshareFlags = ["--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"];
  const { stdout } = await promisify(execFile)("unshare", [
    ...unshareFlags,
    "bash",
    script,
    await baseSystem(),
    dirname(deb),
    dir.path,
  ]);
  expect(stdout).toMatch(/^cluster +my\.cluster/m);
});
