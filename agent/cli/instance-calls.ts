import { checked } from "#shared/contract/check.ts";
import { GanetiInstance, GanetiRefusal } from "#shared/contract/instances.ts";
import type { Job } from "#shared/contract/jobs.ts";

import { call, NoAnswer, refusedBy, type Method, type Target } from "./client.ts";
import type { Connection } from "./connection.ts";
import { doneJob } from "./jobs.ts";
import { reviewLosses } from "./losses.ts";

// Client for Ganeti's remote API, used by the instance, host, network and tag commands.

export const PATH = "/2/instances";
export const INSTANCE = "its name, the first part of it, or its uuid";

/** Submits a job and waits for it to finish. Rejects with `NoAnswer` giving the reason if it fails. */
export async function finish(target: Target, method: Method, path: string, body?: unknown): Promise<Job> {
  return doneJob(
    target,
    await ask(target, method, path, (said) => (typeof said === "number" ? said : null), body),
  );
}

/** Runs a job after `reviewLosses` has handled `--dry-run` and the confirmation prompt. */
export async function finishRisky(
  target: Target,
  options: Connection,
  method: Method,
  path: string,
  body?: unknown,
): Promise<Job> {
  await reviewLosses(target, options, { method, path, body });
  return finish(target, method, path, body);
}

export async function ask<T>(
  target: Target,
  method: Method,
  path: string,
  read: (body: unknown) => T | null,
  body?: unknown,
): Promise<T> {
  const answer = await call(target, method, path, body);
  if (answer.status === 404 && path.startsWith(`${PATH}/`))
    throw new NoAnswer("there is no such instance; muster instances lists those there are");
  if (answer.status === 404)
    throw new NoAnswer(`there is no ${decodeURIComponent(path.split(/[/?]/)[3] ?? path)}`);
  const refusal = answer.status === 401 ? null : checked(GanetiRefusal, answer.json);
  if (refusal !== null) throw new NoAnswer(unescaped(refusal.message));
  const found = answer.status === 200 ? read(answer.json) : null;
  if (found === null) throw refusedBy(target, method, path, answer);
  return found;
}

const ENTITIES = [
  ["&lt;", "<"],
  ["&gt;", ">"],
  ["&quot;", '"'],
  ["&#x27;", "'"],
  ["&amp;", "&"],
] as const;

function unescaped(text: string): string {
  return ENTITIES.reduce((said, [entity, char]) => said.replaceAll(entity, char), text);
}

export function asInstance(body: unknown): GanetiInstance | null {
  return checked(GanetiInstance, body);
}

export function pathOf(instance: string): string {
  return `${PATH}/${encodeURIComponent(instance)}`;
}
