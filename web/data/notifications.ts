import type { Job } from "#shared/contract/jobs.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

import { call, NATIVE, path, appStage } from "./api-client.ts";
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

/** Notifies the user of an action's outcome. If the API returned a job, waits for it to finish first. */
export async function notifyOutcome(response: unknown, label: string, done: string): Promise<void> {
  // Ganeti's API returns the job id as a bare number.
  const job = Number(response instanceof Object && "job" in response ? response.job : (response ?? NaN));
  if (!Number.isInteger(job)) return void notify("good", done);
  const busy = notify("busy", `${label}…`);
  try {
    const { status, operations } = await waitForJob(job);
    if (status === "success") notify("good", done);
    else notify("bad", `${label} failed: ${failureOf(operations)}`);
  } catch (error) {
    if (appStage.value === "inside") notify("bad", `Job ${job} may still be running: ${errorMessage(error)}`);
  }
  dismiss(busy);
}

export function failureOf(operations: Job["operations"]): string {
  return operations.find(({ error }) => error !== null)?.error?.message ?? "the job was canceled";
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
      const job = await call<Job>("GET", NATIVE + path`/jobs/${id}`);
      if (hasEnded(job)) return job;
      await next.promise;
    } finally {
      stop();
    }
  }
}
