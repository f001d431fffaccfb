import type { MemberId } from "#shared/lib/ids.ts";

/** The locally known leader and term. */
export interface Leadership {
  readonly leader: MemberId | null;
  readonly term: number;
}
