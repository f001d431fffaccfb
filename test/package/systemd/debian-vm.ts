import { execFile, spawn, spawnSync, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { mkdtemp, readFile, rm, symlink } from "node:fs/promises";
import { basename, join } from "node:path";
import { promisify } from "node:util";

import { vi } from "vitest";

const SCRIPT = new URL("debian-vm.sh", import.meta.url).pathname;
/** Caches the VMs' disks between runs. */
const CACHE = "/var/tmp/muster-vms";
const BOOT = { timeout: 600_000, interval: 1000 };
const BOOT_ID = "cat /proc/sys/kernel/random/boot_id";

export const VM_ADDRESS = "203.0.113.2";
/** The VM's only neighbor, which is its gateway and name server. */
export const GATEWAY_ADDRESS = "203.0.113.1";

/** Returns why this machine cannot boot Debian VMs, or null if it can. */
export function debianVmSkipReason(): string | null {
  if (process.getuid?.() !== 0) return "only root can boot Debian VMs";
  if (process.arch !== "x64") return "the Debian VMs are built on amd64 only";
  const needed = ["mmdebstrap", "mke2fs", "qemu-system-x86_64", "ssh", "ssh-keygen", "ip", "curl", "python3"];
  const missing = needed.filter((program) => spawnSync("which", [program]).status !== 0);
  if (missing.length > 0) return `${missing.join(", ")} missing; .ci/setup installs what is needed`;
  const probe = spawnSync("unshare", ["--net", "ip", "tuntap", "add", "vm", "mode", "tap"], {
    encoding: "utf8",
  });
  return probe.status === 0 ? null : `this machine cannot create a tap device: ${probe.stderr.trim()}`;
}

/** An emulated Debian machine with its own kernel, systemd, AppArmor, ufw and Docker, on an isolated network. */
export class DebianVm implements AsyncDisposable {
  readonly #dir: string;
  readonly #holder: ChildProcess;

  private constructor(dir: string, holder: ChildProcess) {
    this.#dir = dir;
    this.#holder = holder;
  }

  /** @param release A Debian codename. Its first use on a machine builds the disk, which takes minutes. */
  static async boot(release: string): Promise<DebianVm> {
    const { stdout: base } = await promisify(execFile)(SCRIPT, ["build", CACHE, release]);
    const dir = await mkdtemp("/var/tmp/muster-vm-");
    await symlink(base.trim(), join(dir, "base"));
    const holder = spawn("unshare", ["--net", "--pid", "--fork", "--kill-child", SCRIPT, "hold", dir], {
      stdio: ["ignore", "inherit", "inherit"],
    });
    const vm = new DebianVm(dir, holder);
    try {
      // QEMU creates the console's file. Only then is the holder certain to be in its own namespaces.
      await vi.waitFor(() => readFile(join(dir, "console")));
      await vm.#untilUp("");
      return vm;
    } catch (error) {
      await vm[Symbol.asyncDispose]();
      throw error;
    }
  }

  /** Runs a shell script in the VM as root. Rejects with its output on failure. */
  run(script: string, input?: Buffer): Promise<string> {
    return this.#execute([SCRIPT, "enter", this.#dir, script], input);
  }

  /** Runs a shell script on this machine, in the gateway's network. Its background processes end with the VM. */
  runOnGateway(script: string): Promise<string> {
    return this.#execute(["bash", "--norc", "-euo", "pipefail", "-c", script]);
  }

  /** Copies a file into a directory of the VM. */
  async put(file: string, directory: string): Promise<void> {
    await this.run(`cat >${join(directory, basename(file))}`, readFileSync(file));
  }

  async reboot(): Promise<void> {
    const before = await this.run(BOOT_ID);
    await this.run("systemctl reboot").catch(() => {}); // The connection may close before the command returns.
    await this.#untilUp(before);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#holder.kill("SIGKILL");
    if (this.#holder.exitCode === null && this.#holder.signalCode === null) await once(this.#holder, "exit");
    await rm(this.#dir, { recursive: true, force: true });
  }

  /** Waits until a boot with another id than `formerId` has finished, and fails if one of its units has failed. */
  async #untilUp(formerId: string): Promise<void> {
    try {
      await vi.waitFor(() => this.run(`[ "$(${BOOT_ID})" != '${formerId}' ]`), BOOT);
      await this.run("systemctl is-system-running --wait || { systemctl --failed; exit 1; }");
    } catch (error) {
      const output = await readFile(join(this.#dir, "console"), "utf8");
      throw new Error(`the VM does not boot:\n${output.slice(-4000)}`, { cause: error });
    }
  }

  async #execute(argv: readonly string[], input?: Buffer): Promise<string> {
    const namespaces = `/proc/${this.#holder.pid}/ns`;
    const flags = [`--net=${namespaces}/net`, `--pid=${namespaces}/pid_for_children`];
    const running = promisify(execFile)("nsenter", [...flags, ...argv], { maxBuffer: 16 * 1024 * 1024 });
    // A command that fails before it has read its input is reported by its exit code.
    running.child.stdin?.on("error", () => {}).end(input);
    try {
      return (await running).stdout.trim();
    } catch (error) {
      const { stdout = "", stderr = "" } = error as { readonly stdout?: string; readonly stderr?: string };
      throw new Error(`this script failed:\n${argv.at(-1)}\n${stdout}${stderr}`, { cause: error });
    }
  }
}
