import { closestMatch } from "#shared/lib/closest-match.ts";
import { INSTANCE_KINDS, type InstanceKind } from "./instance-reports.ts";

// Hypervisor parameters that a VM's owner may set, under Ganeti's names (gnt-instance(8), `hvparams`). None may name a
// host file or program: those come only from the host's configuration.

type Value = string | number | boolean;

interface Parameter {
  /** The hypervisor parameter's default, in the type that Ganeti clients expect. */
  readonly defaultValue: Value;
  readonly pattern: RegExp;
  /** Human-readable description of the hypervisor parameter's valid values. */
  readonly rule: string;
}

const oneOf = (defaultValue: string, ...others: readonly string[]): Parameter => ({
  defaultValue,
  pattern: new RegExp(`^(?:${[defaultValue, ...others].join("|")})$`),
  rule: [defaultValue, ...others].map((one) => one || "empty").join(" or "),
});
const HOST_PATH: Parameter = {
  defaultValue: "",
  pattern: /^$/,
  rule: "empty, because an instance cannot specify a path on its host; set such paths in the host's `images` setting",
};
const flag = (defaultValue: boolean): Parameter => ({
  defaultValue,
  pattern: /^(?:true|false)$/,
  rule: "true or false",
});

const PARAMETERS = {
  /** Whether the VM uses KVM. Empty means KVM where it works, else emulation. */
  kvm_flag: oneOf("", "enabled", "disabled"),
  /** This default works on all hosts. It applies to VMs without a model of their own; see `hvparamsInEffect`. */
  cpu_type: {
    defaultValue: "Nehalem",
    pattern: /^\w[\w.-]{0,63}$/,
    rule: "a CPU model listed by `qemu -cpu help`",
  },
  /** The QEMU machine version. If empty, the VM uses its host's newest at startup. */
  machine_version: {
    defaultValue: "",
    pattern: /^(?:pc-i440fx-[\w.-]{1,32})?$/,
    rule: "a QEMU machine type such as pc-i440fx-7.2",
  },
  /** Extra kernel arguments, appended to those of the VM's system if it boots a kernel directly. */
  kernel_args: { defaultValue: "", pattern: /^[ -~]*$/, rule: "one line of ASCII" },
  root_path: { defaultValue: "", pattern: /^[\w/=.:-]*$/, rule: "a device in the guest, such as /dev/vda1" },
  nic_type: oneOf("paravirtual", "e1000", "rtl8139"),
  use_localtime: flag(false),
  /** Maximum pause during live migration, in milliseconds. */
  migration_downtime: {
    defaultValue: 100,
    pattern: /^[1-9]\d{0,5}$/,
    rule: "a number of milliseconds from 1 to 999999",
  },
  /** Migration bandwidth in MiB/s. 0 is unlimited. */
  migration_bandwidth: { defaultValue: 0, pattern: /^\d{1,6}$/, rule: "a rate in MiB/s from 0 to 999999" },
  // These VM parameters have fixed values; Ganeti clients send them regardless of the cluster's settings.
  disk_type: oneOf("paravirtual"),
  boot_order: oneOf("disk"),
  serial_console: { defaultValue: true, pattern: /^true$/, rule: "true" },
  kernel_path: HOST_PATH,
  initrd_path: HOST_PATH,
  cdrom_image_path: HOST_PATH,
  cdrom2_image_path: HOST_PATH,
} as const satisfies Record<string, Parameter>;

type Name = keyof typeof PARAMETERS;
type Texts = Readonly<Record<string, string>>;
export type HypervisorParameters = Readonly<Record<Name, string>>;

const isName = (name: string): name is Name => Object.hasOwn(PARAMETERS, name);

/** Lowercases a hypervisor parameter's flag or enum value for storage, since users write them in any case. */
export function normalizeParameter(name: string, text: string): string {
  const lower = text.trim().toLowerCase();
  const isChoice =
    isName(name) && !PARAMETERS[name].pattern.test(text) && PARAMETERS[name].pattern.test(lower);
  return isChoice ? lower : text;
}

export function parameterError(given: Texts): string | null {
  for (const [name, text] of Object.entries(given)) {
    if (!isName(name)) {
      const suggestion = closestMatch(name, Object.keys(PARAMETERS));
      return `Unknown parameter '${name}'${suggestion === null ? "" : `; did you mean ${suggestion}?`}`;
    }
    const { pattern, rule } = PARAMETERS[name];
    if (!pattern.test(text)) return `'${name}' (value ${text}) must be ${rule}`;
  }
  return null;
}

/** Returns all hypervisor parameters, defaulting missing values and invalid ones, as from a newer version. */
export function parametersOf(given: Texts = {}): HypervisorParameters {
  const all = Object.entries(PARAMETERS).map(([name, { defaultValue, pattern }]) => {
    const text = given[name];
    return [name, text !== undefined && pattern.test(text) ? text : String(defaultValue)];
  });
  return Object.fromEntries(all) as HypervisorParameters;
}

/** Returns a VM's hypervisor parameters, with the CPU model chosen at its creation unless they name one. */
export function hvparamsInEffect({
  cpuModel,
  hvparams,
}: {
  readonly cpuModel?: string;
  readonly hvparams?: Texts;
}): Texts {
  return { ...(cpuModel !== undefined && { cpu_type: cpuModel }), ...hvparams };
}

export function typedParameters(texts: Texts): Record<string, Value> {
  return Object.fromEntries(
    Object.entries(texts).map(([name, text]) => {
      const type = isName(name) ? typeof PARAMETERS[name].defaultValue : "string";
      return [name, type === "number" ? Number(text) : type === "boolean" ? text === "true" : text];
    }),
  );
}

/** Normalizes `hvparams` for storage, or returns a validation error message. */
export function parseHvparams(
  kind: InstanceKind,
  given: Readonly<Record<string, string>>,
): Record<string, string> | string {
  const normalized = Object.fromEntries(
    Object.entries(given).map(([name, text]) => [name, normalizeParameter(name, text)]),
  );
  const [first] = Object.keys(normalized);
  if (!INSTANCE_KINDS[kind].isVm && first !== undefined) return `Unknown parameter '${first}'`;
  return parameterError(normalized) ?? normalized;
}
