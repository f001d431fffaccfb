import { execFile, spawn, spawnSync, type ChildProcess, type ChildProcessByStdio } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { mkdtemp, rm, symlink } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import type { Readable, Writable } from "node:stream";

const SCRIPT = new URL("hosts.sh", import.meta.url).pathname;
/** Caches the test hosts' base system between runs. */
const CACHE = "/var/tmp/muster-hosts";
const BOOT_MS_MAX = 120_000;

/** Prints the pids of a host's Redis servers. The name alone would also match the agent's `redis-server --version`. */
export const REDIS_PIDS = "pgrep --full '^[^ ]*redis-server [^ ]+:[0-9]'";

/** Returns why this machine cannot boot systemd test hosts, or null if it can. */
export function hostsSkipReason(): string | null {
  if (process.getuid?.() !== 0) return "only root can boot hosts";
  const needed = ["mmdebstrap", "systemd-nspawn", "dpkg-deb", "unshare", "ip"];
  const missing = needed.filter((program) => spawnSync("which", [program]).status !== 0);
  if (missing.length > 0) return `${missing.join(", ")} missing; .ci/setup installs what is needed`;
  const dir = mkdtempSync("/var/tmp/muster-probe-");
  const { status, stderr } = spawnSync(SCRIPT, ["probe", dir], { encoding: "utf8" });
  rmSync(dir, { recursive: true });
  return status === 0 ? null : `this machine cannot boot hosts: ${stderr.trim()}`;
}

/** Returns the directory of the test hosts' base system, building it on first use. */
export async function baseSystem(release = process.env["MUSTER_TEST_DEBIAN"] ?? ""): Promise<string> {
  mkdirSync(CACHE, { recursive: true });
  const { stdout } = await promisify(execFile)(SCRIPT, ["tree", CACHE, release]);
  return stdout.trim();
}

/** Debian hosts with a running systemd: `h1` at 10.88.0.1 and so on. */
export class SystemdHosts implements AsyncDisposable {
  /** Environment that test/package/systemd/ssh.sh needs to enter the hosts. */
  get env(): Readonly<Record<string, string>> {
    return { MUSTER_HOSTS: this.#dir };
  }

  readonly #dir: string;
  readonly #holder: ChildProcess;

  private constructor(dir: string, holder: ChildProcess) {
    this.#dir = dir;
    this.#holder = holder;
  }

  /**
   * @param release A Debian codename. The default is `MUSTER_TEST_DEBIAN`, or this machine's release.
   * @param options.hasPublicNetwork Whether the hosts are also on a second network, `h1` at 203.0.113.1 and so on. The
   *   additional host `outside` is only on that network.
   * @param options.dataDiskGib The size of a disk for each host's data directory. See `cutPower`.
   */
  static async boot(
    count: number,
    release?: string,
    {
      hasPublicNetwork = false,
      dataDiskGib = 0,
    }: { readonly hasPublicNetwork?: boolean; readonly dataDiskGib?: number } = {},
  ): Promise<SystemdHosts> {
    const tree = await baseSystem(release);
    const dir = await mkdtemp("/var/tmp/muster-hosts-");
    await symlink(tree, join(dir, "tree"));
    writeFileSync(join(dir, "cgroup"), readFileSync("/proc/self/cgroup"));
    if (dataDiskGib > 0)
      for (let n = 1; n <= count; n += 1)
        await promisify(execFile)("mkfs.ext4", ["-q", join(dir, `h${n}.disk`), `${dataDiskGib}G`]);
    const unshareFlags = ["--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"];
    const hold = [SCRIPT, "hold", dir, String(count), hasPublicNetwork ? "public" : ""];
    const holder = spawn("unshare", [...unshareFlags, ...hold], {
      stdio: ["ignore", "inherit", "inherit"],
    });
    const hosts = new SystemdHosts(dir, holder);
    try {
      for (let n = 1; n <= count; n += 1) await hosts.untilUp(`h${n}`);
      if (hasPublicNetwork) await hosts.untilUp("outside");
      return hosts;
    } catch (error) {
      await hosts[Symbol.asyncDispose]();
      throw error;
    }
  }

  /** Runs a shell script on the host as root. Rejects with its output on failure. */
  async run(host: string, script: string): Promise<string> {
    const argv = ["enter", this.#dir, host, "bash", "--norc", "-euo", "pipefail", "-c", script];
    try {
      const { stdout } = await promisify(execFile)(SCRIPT, argv, { maxBuffer: 16 * 1024 * 1024 });
      return stdout;
    } catch (error) {
      const { stdout = "", stderr = "" } = error as { readonly stdout?: string; readonly stderr?: string };
      throw new Error(`${host} did not manage\n${script}\n${stdout}${stderr}`, { cause: error });
    }
  }

  /** Waits until the host has booted and all its services are running. */
  async untilUp(host: string): Promise<void> {
    const end = Date.now() + BOOT_MS_MAX;
    for (;;) {
      const state = await this.run(host, "systemctl is-system-running --wait").catch(String);
      if (state.trim() === "running") return;
      if (this.#holder.exitCode !== null || Date.now() > end)
        throw new Error(`${host} does not boot: ${state}`);
      await new Promise((go) => setTimeout(go, 200));
    }
  }

  /** @param options.isSlow Whether the host gets only a quarter of the time until it is down. */
  async reboot(host: string, { isSlow = false }: { readonly isSlow?: boolean } = {}): Promise<void> {
    await promisify(execFile)(SCRIPT, ["reboot", this.#dir, host, isSlow ? "slow" : ""]);
    await this.untilUp(host);
  }

  /** Cuts the power of hosts at once, and boots them again after `whileOff`. Only data disks lose unsynced writes. */
  async cutPower(names: readonly string[], whileOff = async (): Promise<void> => {}): Promise<void> {
    await promisify(execFile)(SCRIPT, ["power_off", this.#dir, ...names]);
    try {
      await whileOff();
    } finally {
      for (const name of names) await rm(join(this.#dir, `${name}.off`));
    }
    for (const name of names) await this.untilUp(name);
  }

  /** Cuts a host's power and deletes its disk. */
  async destroy(host: string): Promise<void> {
    await promisify(execFile)(SCRIPT, ["destroy", this.#dir, host]);
  }

  /** Starts a program of this machine in a host's network. */
  beside(host: string, command: readonly string[]): ChildProcessByStdio<Writable, Readable, null> {
    return spawn(SCRIPT, ["beside", this.#dir, host, ...command], { stdio: ["pipe", "pipe", "inherit"] });
  }

  /** Makes a loopback port of one host available on another's loopback, until the result is disposed. */
  forward(host: string, port: number, to: string): Disposable {
    const child = spawn(SCRIPT, ["forward", this.#dir, host, String(port), to], { stdio: "ignore" });
    return { [Symbol.dispose]: () => child.kill("SIGKILL") };
  }

  /** Copies a file into a directory on the host. */
  async put(host: string, file: string, directory: string): Promise<void> {
    const child = spawn(
      SCRIPT,
      ["enter", this.#dir, host, "tee", join(directory, file.split("/").at(-1) ?? "")],
      {
        stdio: ["pipe", "ignore", "inherit"],
      },
    );
    child.stdin.end(readFileSync(file));
    const [code] = (await once(child, "exit")) as [number];
    if (code !== 0) throw new Error(`${file} did not get to ${host}`);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#holder.kill("SIGKILL");
    if (this.#holder.exitCode === null && this.#holder.signalCode === null) await once(this.#holder, "exit");
    await promisify(execFile)(SCRIPT, ["clear", this.#dir]);
    await rm(this.#dir, { recursive: true, force: true, maxRetries: 5, retryDelay: 200 });
  }
}
