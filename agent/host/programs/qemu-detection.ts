import { access, constants, readFile } from "node:fs/promises";

import { runTool } from "#agent/lib/run-tool.ts";

export const QEMU = "qemu-system-x86_64";
const COMMAND_TIMEOUT_MS = 20_000;

/** Returns the capabilities of the installed QEMU. Rejects with setup instructions if this host cannot run VMs. */
export async function findQemu(): Promise<{
  readonly types: readonly string[];
  readonly exitsOnPanic: boolean;
}> {
  if (process.arch !== "x64") throw new Error("virtual machines need a host with x86-64 CPUs");
  const outputOf = (program: string, ...args: string[]): Promise<string> =>
    runTool([program, ...args], { timeout: COMMAND_TIMEOUT_MS }).then(
      ({ stdout }) => stdout,
      () => {
        throw new Error(
          `virtual machines need ${program}; run \`apt-get install qemu-system-x86 qemu-utils\``,
        );
      },
    );
  const [version, machines] = await Promise.all([
    outputOf(QEMU, "--version"),
    outputOf(QEMU, "-machine", "help"),
    outputOf("qemu-img", "--version"),
  ]);
  const [, major = "0", minor = "0"] = /version (\d+)\.(\d+)/.exec(version) ?? [];
  const isAtLeast = (first: number, second: number): boolean =>
    100 * Number(major) + Number(minor) >= 100 * first + second;
  if (!isAtLeast(6, 2))
    throw new Error(`virtual machines need QEMU 6.2 or later; this host has ${major}.${minor}`);
  const [, defaultType] = /^pc .*alias of ([\w.-]+)/m.exec(machines) ?? [];
  const types = machines.match(/^pc-i440fx-\S+/gm) ?? [];
  return {
    types: defaultType === undefined ? types : [defaultType, ...types],
    exitsOnPanic: isAtLeast(7, 1),
  };
}

/**
 * Returns why guests must be emulated, or null if KVM is usable. /dev/kvm alone is no proof: some virtualized hosts
 * have one that boots no kernel, and their CPU flags show no virtualization.
 *
 * @param hasRootHelper Whether root grants each guest the device, so that the caller needs no access to it.
 */
export async function whyEmulated(hasRootHelper: boolean): Promise<string | null> {
  if (!(await readCpuFlags()).some((flag) => flag === "vmx" || flag === "svm"))
    return "hardware virtualization is not available on this host; enable it in the firmware, or enable nested virtualization if the host is a VM";
  const canAccess = (path: string, mode: number): Promise<boolean> =>
    access(path, mode).then(
      () => true,
      () => false,
    );
  if (!(await canAccess("/sys/class/misc/kvm", constants.F_OK)))
    return "KVM is not loaded; run `modprobe kvm_intel` or `modprobe kvm_amd`";
  const isOpen = hasRootHelper || (await canAccess("/dev/kvm", constants.R_OK | constants.W_OK));
  return isOpen ? null : "the agent has no permission to open /dev/kvm; add its user to the group kvm";
}

export async function readCpuFlags(): Promise<readonly string[]> {
  const processors = await readFile("/proc/cpuinfo", "utf8").catch(() => "");
  return /^flags\s*: (.*)/m.exec(processors)?.[1]?.split(" ") ?? [];
}
