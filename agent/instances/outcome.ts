import { stripVTControlCharacters } from "node:util";

import { INSTANCE_SAID_CHARS_MAX, type InstanceEnd, type InstanceReport } from "#shared/model/instances.ts";
import type { Limits, Up } from "./drivers/driver.ts";

/** How often it is looked whether one that runs still does. Of most an end is told at once. Milliseconds. */
const LOOK_EVERY_MS = 5000;
/** The same of one that is to end. Milliseconds. */
const END_CHECK_MS = 100;
/** Until what has failed is tried again. Milliseconds. */
export const RETRY_MS = 1000;
/** Nothing is to be done before something changes. Milliseconds. */
export const IDLE_MS = 600_000;

/** What a round of a keeper has come to. */
export interface Outcome {
  /** Null: nothing of it is here. */
  readonly state: InstanceReport["state"] | null;
  readonly why?: string;
  /** Uuids of disks that are lost. */
  readonly lost?: readonly string[];
  /** It is as the registry wants it, or cannot be. */
  readonly settled: boolean;
  /** Until the next round. */
  readonly waitMs: number;
  /** Of what runs; left out: those of the registry. */
  readonly limits?: Limits;
  /** It was started, and its program has ended: that is the program's own fault. */
  readonly hasRun?: boolean;
  /** Where what runs is told to answer. */
  readonly port?: number;
  /** This host has its replica: there is nothing to tell, but something to keep. */
  readonly standsBy?: true;
}

/** Whole lines, as many as are told of it. */
export function lastWords(printed: string): string {
  const lines = stripVTControlCharacters(printed)
    .replaceAll(/[^\P{Cc}\n]/gu, "")
    .trim();
  const end = lines.slice(-INSTANCE_SAID_CHARS_MAX);
  return (end.length < lines.length ? end.slice(end.indexOf("\n") + 1) : end).toWellFormed();
}

/** With its last line, which mostly says it best. */
export function reasonOf({ why, said }: InstanceEnd): string {
  const last = said.split("\n").at(-1) ?? "";
  return last === "" ? why : `${why}: ${last}`;
}

export function runs({ port }: Up): Outcome {
  const where = port === undefined ? {} : { port };
  return { state: "up", settled: true, waitMs: LOOK_EVERY_MS, ...where };
}

export const STOPPING: Outcome = { state: "stopping", settled: false, waitMs: END_CHECK_MS };
export const AGAIN: Outcome = { state: "starting", settled: false, waitMs: 0 };
/** The registry will tell. */
export const AWAITING: Outcome = { state: "starting", settled: false, waitMs: RETRY_MS };
export const GONE: Outcome = { state: null, settled: true, waitMs: IDLE_MS };
export const STANDING_BY: Outcome = { ...GONE, standsBy: true };
export const SERVING: Outcome = { ...STANDING_BY, waitMs: LOOK_EVERY_MS };
