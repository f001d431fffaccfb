import { AppError, isKind } from "#shared/errors/app-error.ts";
import { classOf, type ErrorClass } from "#shared/errors/error-categories.ts";
import type { ErrorKind, Refusal } from "#shared/errors/kinds.ts";

import { isSentence } from "./failing-job-steps.ts";

/** The result of a failed Ganeti opcode (job operation). */
export type JobError = readonly [type: string, about: readonly [text: string, errorClass?: string]];

const CLASSES: Partial<Record<ErrorClass, string>> = {
  bad_input: "wrong_input",
  not_found: "unknown_entity",
  exists: "already_exists",
  in_use: "wrong_state",
  conflict: "wrong_state",
  unmet_condition: "wrong_state",
  unavailable: "temp_insufficient_resources",
  peer_failure: "environment_error",
  timeout: "environment_error",
};

/** Error kinds that Ganeti classifies differently from Muster. */
const CLASS_OVERRIDES: Partial<Record<ErrorKind, string>> = {
  member_leads: "wrong_input",
  peer_unreachable: "wrong_state",
  no_host_fits: "insufficient_resources",
};

/** Formats an opcode failure, in Ganeti's wording where possible, because scripts match on it. */
export function toJobError(refusal: Refusal, opcode: string): JobError {
  const error = AppError.of(refusal);
  if (isKind(error, "tag_refused")) return ["TagError", [tagErrorMessage(error)]];
  const errorClass = CLASS_OVERRIDES[error.kind] ?? CLASSES[classOf(error.kind)];
  const text = textOf(error, opcode);
  return errorClass === undefined ? ["OpExecError", [text]] : ["OpPrereqError", [text, errorClass]];
}

function tagErrorMessage({ facts: { rule, limit } }: AppError<"tag_refused">): string {
  if (rule === "characters") return "Tag contains invalid characters";
  return rule === "length" ? `Tag too long (>${limit} characters)` : `Too many tags (>${limit})`;
}

function textOf(error: AppError, opcode: string): string {
  if (isKind(error, "group_not_found")) return `Node group '${error.facts.group}' not found`;
  if (isKind(error, "member_not_found")) return `Node '${error.facts.peer}' not known`;
  if (isKind(error, "instance_not_found")) return `Instance '${error.facts.instance}' not known`;
  if (isKind(error, "instance_exists")) return `Instance '${error.facts.instance}' is already in the cluster`;
  if (isKind(error, "instance_marked")) {
    const { instance, wanted: desired, what } = error.facts;
    return `Instance '${instance}' is marked to be ${desired}, cannot ${what}`;
  }
  if (isKind(error, "bad_request") && isSentence(error.facts.rule)) return error.facts.rule;
  if (isKind(error, "change_refused") && isSentence(error.facts.reason)) return error.facts.reason;
  if (isKind(error, "group_exists")) {
    const { name, uuid } = error.facts;
    const holder = `node group (UUID: ${uuid ?? ""})`;
    return opcode === "OP_GROUP_RENAME"
      ? `Desired new name '${name}' clashes with existing ${holder}`
      : `Desired group name '${name}' already exists as a ${holder}`;
  }
  if (isKind(error, "group_in_use")) {
    const { group, members } = error.facts;
    return `Group '${group}' not empty, has the following nodes: ${members.join(", ")}`;
  }
  if (isKind(error, "network_not_found")) return `Network '${error.facts.network}' not found`;
  if (isKind(error, "network_exists")) {
    const { name, uuid } = error.facts;
    return `Desired network name '${name}' already exists as a network (UUID: ${uuid})`;
  }
  if (isKind(error, "network_in_use") && opcode === "OP_NETWORK_REMOVE") return "Network still connected";
  if (isKind(error, "tags_not_found"))
    return `Tag(s) ${error.facts.tags.map((tag) => `'${tag}'`).join(", ")} not found`;
  if (isKind(error, "member_leads")) return "The master role can be changed only via master-failover";
  if (isKind(error, "too_few_candidates"))
    return "Not enough master candidates, please pass auto promote option to allow promotion (--auto-promote or RAPI auto_promote=True)";
  if (isKind(error, "peer_unreachable") && opcode === "OP_NODE_SET_PARAMS")
    return `Node ${error.facts.peer} is being de-offlined but fails to report its version: the node is not responding`;
  return error.message;
}
