import { expect } from "vitest";

import type { InstanceUsage } from "#agent/ports/instances.ts";

const MIB = 2 ** 20;

/**
 * Portable shell script that writes 64 MiB through the page cache, reads 24 MiB with direct I/O, holds 16 MiB in memory
 * and uses half a second of CPU.
 */
export const WORKLOAD_SCRIPT = [
  "dd if=/dev/zero of=used bs=1M count=64 conv=fsync 2>/dev/null",
  "dd if=used of=/dev/null bs=1M count=24 iflag=direct 2>/dev/null",
  String.raw`x=$(head -c 16m /dev/zero | tr '\0' x)`,
  "until [ $(cut -d' ' -f14 /proc/$$/stat) -gt 50 ]; do i=0; while [ $((i=i+1)) -lt 9999 ]; do :; done; done",
].join("; ");

/** Asserts that the reported resource usage matches `WORKLOAD_SCRIPT`, with nothing counted twice. */
export function expectWorkloadUsage(used: InstanceUsage | undefined): void {
  const within = { memory: [16, 64], read: [24, 48], written: [64, 96] } as const;
  for (const [figure, [least, most]] of Object.entries(within)) {
    const mib = (used?.[figure as keyof typeof within] ?? 0) / MIB;
    expect(mib, figure).toBeGreaterThanOrEqual(least);
    expect(mib, figure).toBeLessThan(most);
  }
  expect(used?.processor).toBeGreaterThan(0.5);
}
