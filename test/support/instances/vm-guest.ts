import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { copyFile, cp, mkdir, readFile, rm } from "node:fs/promises";
import { join } from "node:path";

import type { ConsoleOutput } from "#agent/ports/instances.ts";

/** Debian's cloud kernel and some of its modules, installed by .ci/setup. */
const KERNEL_DIRECTORY = "/opt/muster-tests/guest";
const GUEST_AGENT = "/opt/muster-tests/qemu-ga";
const MODULES = [
  "virtio_pci",
  "virtio_blk",
  "virtio_net",
  "virtio_console",
  "button",
  "evdev",
  "vfat",
  "nls_cp437",
  "nls_ascii",
  "pvpanic-mmio",
  "qemu_fw_cfg",
];
/** Timeout for an emulated guest to boot or respond. */
const GUEST_TIMEOUT_MS = 120_000;

/** The reason why VMs cannot run on this machine, or null if they can. */
export const VM_SKIP_REASON = existsSync(KERNEL_DIRECTORY)
  ? null
  : "there is no kernel for guests: .ci/setup fetches it";
/** Minimum memory with which the test guest boots. */
export const GUEST_MIB = 128;

/** Builds a minimal Linux guest in the directory and returns its fields for the `images` setting. */
export async function makeGuest(
  directory: string,
  { withGuestAgent = false } = {},
): Promise<{ kernel: string; initrd: string; kernel_args: string }> {
  const tree = join(directory, "tree");
  for (const name of ["bin", "dev", "modules", "proc", "sys"])
    await mkdir(join(tree, name), { recursive: true });
  await copyFile("/bin/busybox", join(tree, "bin/busybox"));
  await copyFile(new URL("guest-init.sh", import.meta.url), join(tree, "init"));
  if (withGuestAgent) {
    await copyFile(GUEST_AGENT, join(tree, "bin/qemu-ga"));
    for (const library of execFileSync("ldd", [GUEST_AGENT], { encoding: "utf8" }).match(/\/\S+/g) ?? [])
      await cp(library, join(tree, library), { dereference: true });
  }
  const ordered = new Set<string>();
  const add = async (name: string): Promise<void> => {
    // The module file is missing if the kernel has it built in.
    const module = await readFile(join(KERNEL_DIRECTORY, `${name}.ko`), "latin1").catch(() => null);
    if (module === null) return;
    for (const needed of /\0depends=([^\0]+)/.exec(module)?.[1]?.split(",") ?? []) await add(needed);
    ordered.add(name);
  };
  for (const name of MODULES) await add(name);
  for (const [place, name] of [...ordered].entries())
    await copyFile(join(KERNEL_DIRECTORY, `${name}.ko`), join(tree, "modules", `${100 + place}.ko`));
  const initrd = join(directory, "initrd");
  execFileSync("sh", ["-c", 'chmod +x init && find . | busybox cpio -o -H newc >"$0" 2>/dev/null', initrd], {
    cwd: tree,
  });
  await rm(tree, { recursive: true });
  // `no_timer_check`: under load, an emulated timer can fail the kernel's boot-time check.
  return {
    kernel: join(KERNEL_DIRECTORY, "kernel"),
    initrd,
    kernel_args: "quiet no_timer_check mitigations=off cryptomgr.notests",
  };
}

/** A serial console session. */
export interface Serial {
  read(from: number): Promise<ConsoleOutput>;
  write(data: string): Promise<unknown>;
}

/** A shell on the test guest's serial console. */
export class GuestShell {
  readonly #serial: Serial;
  #from = 0;
  #unread = "";
  #commands = 0;

  private constructor(serial: Serial) {
    this.#serial = serial;
  }

  /** Connects to the guest's shell and resolves once the guest has booted. */
  static async connect(serial: Serial): Promise<GuestShell> {
    const shell = new GuestShell(serial);
    // Repeat the probe, because input sent before the guest has booted is lost.
    const probeTimer = setInterval(() => void shell.type("echo ans''wers").catch(() => undefined), 300);
    try {
      await shell.#until(/answers/);
    } finally {
      clearInterval(probeTimer);
    }
    return shell;
  }

  type(line: string): Promise<unknown> {
    return this.#serial.write(Buffer.from(`${line}\n`).toString("base64"));
  }

  /** Runs a command in the guest and returns its output. */
  async run(command: string): Promise<string> {
    this.#commands += 1;
    const mark = `${process.pid}.${Date.now()}.${this.#commands}`;
    await this.type(`echo "<${mark}"; ${command}; echo "${mark}>"`);
    const [, output = ""] = await this.#until(new RegExp(`<${mark}\\n(.*)${mark}>\\n`, "s"));
    return output.trim();
  }

  async #until(pattern: RegExp): Promise<RegExpExecArray> {
    for (const deadlineMs = performance.now() + GUEST_TIMEOUT_MS; performance.now() < deadlineMs;) {
      const { data, next, ended } = await this.#serial.read(this.#from);
      if (ended !== null) throw new Error(`${ended}, after: ${this.#unread}`);
      this.#from = next;
      this.#unread += Buffer.from(data, "base64").toString().replaceAll("\r", "");
      const found = pattern.exec(this.#unread);
      if (found === null) continue;
      this.#unread = "";
      return found;
    }
    throw new Error(`the guest does not print ${pattern}, but: ${this.#unread}`);
  }
}
