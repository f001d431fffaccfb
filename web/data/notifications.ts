import type { Job } from "#shared/contract/jobs.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

import { appStage, callApi } from "./api-client.ts";
import { changedTopics } from "./live-state.ts";
import { Store } from "./observable-store.ts";

const SUCCESS_NOTICE_MS = 6000;
const NOTICES_MAX = 4;

interface Notice {
  readonly id: number;
  readonly tone: "busy" | "good" | "bad";
  readonly text: string;
}

export const notices = new Store<readonly Notice[]>([]);
let lastId = 0;

export function dismiss(id: number): void {
  notices.set(notices.value.filter((one) => one.id !== id));
}

export function notify(tone: Notice["tone"], text: string): number {
  const id = (lastId += 1);
  notices.set([...notices.value, { id, tone, text }].slice(-NOTICES_MAX));
  if (tone === "good") setTimeout(() => dismiss(id), SUCCESS_NOTICE_MS);
  return id;
}

/** Notifies the user of an action's outcome. If the response is a job, waits for it to finish first. */
export async function notifyOutcome(response: unknown, label: string, done: string): Promise<void> {
  if (jobOf(response) === null) return void notify("good", done);
  const busy = notify("busy", `${label}…`);
  try {
    await jobSuccess(response);
    notify("good", done);
  } catch (error) {
    const outcome = error instanceof JobUnknown ? "may still be running" : "failed";
    if (appStage.value === "inside") notify("bad", `${label} ${outcome}: ${errorMessage(error)}`);
  }
  dismiss(busy);
}

/** The job's status could not be read. */
class JobUnknown extends Error {}

/** Waits for the job that a response names, if any, and rejects unless it succeeds. */
async function jobSuccess(response: unknown): Promise<Job | null> {
  const id = jobOf(response);
  if (id === null) return null;
  const job = await waitForJob(id).catch((error: unknown) => {
    throw new JobUnknown(errorMessage(error));
  });
  if (job.status !== "success") throw new Error(failureOf(job));
  return job;
}

/** The job that a response names. */
export function jobOf(response: unknown): number | null {
  const id = response instanceof Object && "job" in response ? response.job : null;
  return typeof id === "number" ? id : null;
}

/** A scaling group's operation says only that some instance failed, so the first failed step's error is added. */
export function failureOf({ operations, times = [] }: Job): string {
  const [outcome = "the job was canceled"] = operations.flatMap(({ error }) => error?.message ?? []);
  const [cause = outcome] = times.flatMap(({ error }) => error?.message ?? []);
  return outcome.includes(cause) ? outcome : `${outcome.replace(/\.$/, "")}: ${cause}`;
}

export function hasEnded({ status }: Pick<Job, "status">): boolean {
  return status === "success" || status === "error" || status === "canceled";
}

export async function waitForJob(id: number): Promise<Job> {
  for (;;) {
    const next = Promise.withResolvers<void>();
    const stop = changedTopics.listen(() => {
      if (changedTopics.value.includes("jobs") || changedTopics.value.includes("all")) next.resolve();
    });
    try {
      const job = await callApi("GET /jobs/:id", { id });
      if (hasEnded(job)) return job;
      await next.promise;
    } finally {
      stop();
    }
  }
}
