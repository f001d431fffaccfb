import { KeptAnswers } from "#agent/api/kept-answers.ts";
import type { Queries } from "#agent/api/ports.ts";

import { toText } from "./text.ts";

/** Enough for the few cached lists at the maximum number of instances. */
const BYTES_MAX = 128 * 1024 * 1024;

/** Creates the cache for responses derived from the whole registry and from host reports. */
export function keptAnswers(queries: Queries): KeptAnswers {
  const { membership, inventory } = queries;
  /** Null until the cache is first used. */
  let heard: number | null = null;
  const news = (): number => {
    if (heard !== null) return heard;
    heard = 0;
    const hears = (): void => void (heard = (heard ?? 0) + 1);
    // Never unsubscribed: the cache lives as long as the agent.
    membership.onChange(hears);
    inventory.onChange(hears);
    return heard;
  };
  const version = (): string => {
    const { leader, term, applied, config } = queries.status();
    return [applied, term, leader, ...config.voters].join(" ");
  };
  return new KeptAnswers({ version, news }, { toText, bytesMax: BYTES_MAX });
}
