import type { FastifyError } from "fastify";

import { STATUS_MESSAGES } from "#agent/api/openstack/status-messages.ts";
import { repr, str } from "#agent/api/openstack/python-repr.ts";
import { AppError } from "#shared/errors/app-error.ts";

type Violation = NonNullable<FastifyError["validation"]>[number];

/** Rewrites a body validation error in Cinder's wording. Other errors pass through. */
export function bodyError(error: FastifyError, body: unknown): Error {
  const [violation] = error.validation ?? [];
  if (violation === undefined) return error;
  const field = violation.instancePath.slice(1);
  const facts = { field: field === "" ? "request" : field, rule: violation.message ?? "is not valid" };
  return new AppError("bad_request", facts, messageOf(violation, field, body));
}

/** Words a schema violation as Cinder does. Request bodies are flat, so a field's path is its name. */
function messageOf(violation: Violation, field: string, body: unknown): string {
  const { keyword, params } = violation;
  if (keyword === "required") return `${repr(params["missingProperty"])} is a required property`;
  if (keyword === "additionalProperties") {
    return `Additional properties are not allowed (${repr(params["additionalProperty"])} was unexpected)`;
  }
  if (field === "") return body === undefined ? STATUS_MESSAGES[400] : "Malformed request body";
  return invalidFieldMessage(field, (body as Readonly<Record<string, unknown>>)[field], ruleOf(violation));
}

/** Formats Cinder's invalid-field message. `rule` follows the value, as in "is too long". */
export function invalidFieldMessage(field: string, value: unknown, rule: string): string {
  return `Invalid input for field/attribute ${field}. Value: ${str(value)}. ${repr(value)} ${rule}`;
}

function ruleOf({ keyword, params, message }: Violation): string {
  if (keyword === "minLength") return "is too short";
  if (keyword === "maxLength") return "is too long";
  if (keyword === "type") {
    const types = [params["type"]].flat().map(repr);
    return `is not of type ${types.join(", ")}`;
  }
  return message ?? "is not valid";
}
