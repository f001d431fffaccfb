import { Type, type Static } from "typebox";

import { Count } from "./shared-field-schemas.ts";

// Instance size limits and host parameters for placement. Names and units (MiB) follow Ganeti's remote API.

const InstanceSize = Type.Object({
  "memory-size": Count,
  "disk-size": Count,
  "disk-count": Count,
  "cpu-count": Count,
  "nic-count": Count,
  "spindle-use": Count,
});
type InstanceSize = Readonly<Static<typeof InstanceSize>>;

/** Limits on instance sizes, disk templates and host oversubscription: Ganeti's `ipolicy`. */
export const InstancePolicy = Type.Object({
  /** Allowed size ranges; an instance must be within at least one. */
  minmax: Type.Array(Type.Object({ min: InstanceSize, max: InstanceSize }), { minItems: 1, maxItems: 16 }),
  /** The size assumed for an instance that specifies none. */
  std: InstanceSize,
  /** Maximum virtual CPUs per host CPU, and maximum instances per spindle. */
  "vcpu-ratio": Type.Number({ minimum: 0 }),
  "spindle-ratio": Type.Number({ minimum: 0 }),
  "disk-templates": Type.Array(Type.String({ minLength: 1, maxLength: 32 }), { minItems: 1, maxItems: 16 }),
});
export type InstancePolicy = Readonly<Static<typeof InstancePolicy>>;

export const InstancePolicyOverrides = Type.Partial(InstancePolicy);
export type InstancePolicyOverrides = Readonly<Static<typeof InstancePolicyOverrides>>;

const SMALL: InstanceSize = {
  "memory-size": 128,
  "disk-size": 1024,
  "disk-count": 1,
  "cpu-count": 1,
  "nic-count": 1,
  "spindle-use": 1,
};

/** Ganeti's default instance policy. */
export const INSTANCE_POLICY_DEFAULT: InstancePolicy = {
  minmax: [
    {
      min: SMALL,
      max: {
        "memory-size": 32_768,
        "disk-size": 1_048_576,
        "disk-count": 16,
        "cpu-count": 8,
        "nic-count": 8,
        "spindle-use": 12,
      },
    },
  ],
  std: SMALL,
  "vcpu-ratio": 4,
  "spindle-ratio": 32,
  "disk-templates": ["diskless", "file"],
};

/** Host parameters for placement: the subset of Ganeti's `ndparams` that muster uses. */
export const HostParameters = Type.Object({
  /** Number of physical disks that can work in parallel. */
  spindle_count: Type.Integer({ minimum: 0, maximum: 65_536 }),
  /** Whether the host's physical disks are exclusive, so that no two instances share one. */
  exclusive_storage: Type.Boolean(),
  /** CPU speed relative to the slowest host. */
  cpu_speed: Type.Number({ exclusiveMinimum: 0, maximum: 1_000_000 }),
});
export type HostParameters = Readonly<Static<typeof HostParameters>>;

export const HostParameterOverrides = Type.Partial(HostParameters);
export type HostParameterOverrides = Readonly<Static<typeof HostParameterOverrides>>;

export const HOST_PARAMETERS_DEFAULT: HostParameters = {
  spindle_count: 1,
  exclusive_storage: false,
  cpu_speed: 1,
};

/** Drops undefined and empty objects, so that empty overrides are not stored. */
export function omitEmpty<T extends Readonly<Record<string, object | undefined>>>(fields: T): Partial<T> {
  const entries = Object.entries(fields).filter(([, value]) => Object.keys(value ?? {}).length > 0);
  return Object.fromEntries(entries) as Partial<T>;
}

export function validateInstancePolicy({ minmax, std }: InstancePolicy): string | null {
  for (const { min, max } of minmax) {
    const wrong = sizesOf(min).find(([name, least]) => least > max[name]);
    if (wrong !== undefined) {
      const [name, least] = wrong;
      return `the minimum of ${name} (${least}) is above its maximum (${max[name]})`;
    }
  }
  const containsStd = ({ min, max }: InstancePolicy["minmax"][number]): boolean =>
    sizesOf(std).every(([name, value]) => min[name] <= value && value <= max[name]);
  return minmax.some(containsStd) ? null : "std is within none of minmax";
}

function sizesOf(size: InstanceSize): [keyof InstanceSize, number][] {
  return Object.entries(size) as [keyof InstanceSize, number][];
}
