import { isRecord } from "#shared/lib/json.ts";
import { MASK, withoutSecrets } from "#shared/lib/mask-secrets.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { maskedParams } from "#shared/model/instance-fields.ts";
import type { JobOp } from "#shared/registry/records/job.ts";

/** The fields in which Ganeti's requests and results have an instance's parameters. */
const PARAMETER_FIELDS = /^(?:osparams|os_instance|os_actual)$/;

/** Masks an instance's parameters at any depth. The result of a modification lists each as `["os/NAME", value]`. */
export function withoutParameters(value: unknown): unknown {
  if (Array.isArray(value))
    return typeof value[0] === "string" && value[0].startsWith("os/") && value.length === 2
      ? [value[0], value[1] === null ? null : MASK]
      : value.map(withoutParameters);
  if (!isRecord(value)) return value;
  const masked = Object.entries(value).map(([name, part]) => [
    name,
    PARAMETER_FIELDS.test(name) && isRecord(part) ? maskedParams(part) : withoutParameters(part),
  ]);
  return Object.fromEntries(masked);
}

/** Masks an instance's parameters in an operation that an earlier version has stored, which recognized fewer secrets. */
export function maskedOperation(op: JobOp): JobOp {
  const masked = (values: JobOp["params"]) => withoutSecrets(values, () => false);
  const params = { ...op.params, ...masked(pickFields(op.params, ["hvparams"])) };
  const showsParams = ["OP_INSTANCE_SET_PARAMS", "OP_INSTANCE_QUERY_DATA"].includes(op.name);
  return {
    ...op,
    params: withoutParameters(params) as JobOp["params"],
    ...(showsParams && masked({ result: withoutParameters(op.result) })),
  };
}
