import { nearest } from "#shared/lib/nearest.ts";

// What the owner of a virtual machine may say about it, by Ganeti's names (gnt-instance(8), `hvparams`). Nothing here names a file or a program of the
// host: those are for its own settings to say.

type Value = string | number | boolean;

interface Parameter {
  /** Of the type that Ganeti's clients expect. */
  readonly usual: Value;
  readonly form: RegExp;
  /** The same in words. */
  readonly rule: string;
}

const oneOf = (usual: string, ...others: readonly string[]): Parameter => ({
  usual,
  form: new RegExp(`^(?:${[usual, ...others].join("|")})$`),
  rule: [usual, ...others].map((one) => one || "empty").join(" or "),
});
const HOSTS_OWN: Parameter = {
  usual: "",
  form: /^$/,
  rule: "empty: files of a host are named in its `systems`",
};
const flag = (usual: boolean): Parameter => ({ usual, form: /^(?:true|false)$/, rule: "true or false" });

const PARAMETERS = {
  /** Empty: KVM where it works, else emulation. */
  kvm_flag: oneOf("", "enabled", "disabled"),
  /** One that all hosts have, so that a guest can move between them; `host` is faster. */
  cpu_type: { usual: "Nehalem", form: /^\w[\w.-]{0,63}$/, rule: "a name that qemu -cpu help lists" },
  /** Empty: the newest that its host has when it starts. */
  machine_version: { usual: "", form: /^(?:pc-i440fx-[\w.-]{1,32})?$/, rule: "like pc-i440fx-7.2" },
  /** After those of its system, where that has a kernel of its own. */
  kernel_args: { usual: "", form: /^[ -~]*$/, rule: "one line of ASCII" },
  root_path: { usual: "", form: /^[\w/=.:-]*$/, rule: "a device of the guest" },
  nic_type: oneOf("paravirtual", "e1000", "rtl8139"),
  use_localtime: flag(false),
  /** How long it may stand still when it moves. Milliseconds. */
  migration_downtime: { usual: 100, form: /^[1-9]\d{0,5}$/, rule: "milliseconds" },
  /** MiB a second; 0: as fast as it goes. */
  migration_bandwidth: { usual: 0, form: /^\d{1,6}$/, rule: "MiB a second" },
  // Clients send these whatever the cluster says.
  disk_type: oneOf("paravirtual"),
  boot_order: oneOf("disk"),
  serial_console: { usual: true, form: /^true$/, rule: "true" },
  kernel_path: HOSTS_OWN,
  initrd_path: HOSTS_OWN,
  cdrom_image_path: HOSTS_OWN,
  cdrom2_image_path: HOSTS_OWN,
} as const satisfies Record<string, Parameter>;

type Name = keyof typeof PARAMETERS;
type Texts = Readonly<Record<string, string>>;
export type HypervisorParameters = Readonly<Record<Name, string>>;

const isName = (name: string): name is Name => Object.hasOwn(PARAMETERS, name);

/** As it is kept: people write flags and choices in any letter case. */
export function meantParameter(name: string, text: string): string {
  const lower = text.trim().toLowerCase();
  const isChoice = isName(name) && !PARAMETERS[name].form.test(text) && PARAMETERS[name].form.test(lower);
  return isChoice ? lower : text;
}

/** What is wrong with the first that cannot be used; null: all can. */
export function parameterFault(given: Texts): string | null {
  for (const [name, text] of Object.entries(given)) {
    if (!isName(name)) {
      const meant = nearest(name, Object.keys(PARAMETERS));
      return `Unknown parameter '${name}'${meant === null ? "" : `; did you mean ${meant}?`}`;
    }
    const { form, rule } = PARAMETERS[name];
    if (!form.test(text)) return `'${name}' (value ${text}) must be ${rule}`;
  }
  return null;
}

/** All of them. What cannot be used counts as not said: a newer version may have put it into the registry. */
export function parametersOf(given: Texts = {}): HypervisorParameters {
  const all = Object.entries(PARAMETERS).map(([name, { usual, form }]) => {
    const text = given[name];
    return [name, text !== undefined && form.test(text) ? text : String(usual)];
  });
  return Object.fromEntries(all) as HypervisorParameters;
}

/** Numbers and flags as such. */
export function typedParameters(texts: Texts): Record<string, Value> {
  return Object.fromEntries(
    Object.entries(texts).map(([name, text]) => {
      const type = isName(name) ? typeof PARAMETERS[name].usual : "string";
      return [name, type === "number" ? Number(text) : type === "boolean" ? text === "true" : text];
    }),
  );
}
