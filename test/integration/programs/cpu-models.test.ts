import { execFileSync } from "node:child_process";

import { describe, expect, test } from "vitest";

import { QEMU } from "#agent/host/programs/qemu-detection.ts";
import { CPU_MODELS, EMULATED_CPU_MODELS } from "#shared/model/cpu-models.ts";
import { VM_SKIP_REASON } from "#test/support/instances/vm-guest.ts";

// Compares the table of CPU models with the installed QEMU's definitions.

/** QEMU's names for the flags that Linux names differently, both without punctuation. */
const LINUX_NAMES: Readonly<Record<string, string>> = {
  specctrl: "ibrs",
  ibrsall: "ibrsenhanced",
  amdstibp: "stibp",
  amdssbd: "ssbd",
};
/** Features that need no flag of their own: KVM emulates or drops them, or they come with another flag. */
const IMPLIED =
  /^(?:vmx.*|arat|tscdeadline|x2apic|archcapabilities|mdsno|rdctlno|skipl1dflvmentry|cr8legacy|fxsropt|mmxext|monitor|osvw|topoext|svm.*|npt|nripsave)$/;

const bare = (flag: string): string => flag.replaceAll(/[-_.]/g, "");

function queryQemu(execute: string, args: object = {}): unknown {
  const commands = [
    { execute: "qmp_capabilities" },
    { execute, arguments: args, id: 1 },
    { execute: "quit" },
  ];
  const input = commands.map((one) => JSON.stringify(one)).join("\n");
  const output = execFileSync(QEMU, ["-machine", "none", "-display", "none", "-qmp", "stdio"], {
    input,
    encoding: "utf8",
  });
  const responses = output
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line) as { id?: number; return: unknown });
  return responses.find(({ id }) => id === 1)?.return;
}

function featuresOf(name: string): readonly string[] {
  const args = { type: "static", model: { name } };
  const { props } = (queryQemu("query-cpu-model-expansion", args) as { model: { props: object } }).model;
  return Object.entries(props).flatMap(([flag, value]) =>
    value === true ? (LINUX_NAMES[bare(flag)] ?? bare(flag)) : [],
  );
}

describe.skipIf(VM_SKIP_REASON !== null)(VM_SKIP_REASON ?? "CPU models", () => {
  test("each requires a host flag for every feature that it adds to Nehalem", () => {
    const baseline = featuresOf("Nehalem");
    for (const [model, flags] of CPU_MODELS) {
      const covered = new Set([...baseline, ...flags.map(bare)]);
      expect(
        featuresOf(model).filter((one) => !covered.has(one) && !IMPLIED.test(one)),
        model,
      ).toEqual([]);
    }
  });

  test("the emulated ones lack no feature", () => {
    const all = queryQemu("query-cpu-definitions") as { name: string; "unavailable-features": string[] }[];
    const complete = all.filter((one) => one["unavailable-features"].length === 0).map(({ name }) => name);
    expect(complete).toEqual(expect.arrayContaining(EMULATED_CPU_MODELS));
  });
});
