import { capitalize, type Tone } from "#web/data/formatting.ts";

import { Badge } from "./small-display-components.tsx";

const TONES: Readonly<Record<string, Tone>> = {
  running: "good",
  stopped: "quiet",
  degraded: "warn",
  unknown: "warn",
  "wrong host": "warn",
  "not running": "warn",
  failed: "bad",
  unhealthy: "bad",
  down: "bad",
  "host down": "bad",
  "host offline": "bad",
};

/** Returns the colour for a word of shared/contract/status-words.ts. The unlisted ones name work in progress. */
export function toneOfStatus(word: string): Tone {
  return TONES[word] ?? "busy";
}

/** The status of an instance or a scaling group. */
export function StatusBadge({ word }: { readonly word: string }) {
  return <Badge tone={toneOfStatus(word)}>{capitalize(word)}</Badge>;
}
