const DAY_MS = 86_400_000;

/** How many days before its expiry status warns of each thing. docs/reference/EXPIRY.md shows this to users. */
export const NOTICE_DAYS = {
  /** Of a host's API, a site, or a Redis that a host declares. */
  certificate: 14,
  /** Every client needs a new file first. */
  authority: 90,
  loginToken: 14,
} as const;

/**
 * Returns whether something has expired or is about to. With `notBefore`, the notice is at most the last third of its
 * life, so that what is short-lived on purpose does not warn from the start.
 */
export function expiryOf(
  what: keyof typeof NOTICE_DAYS,
  { notBefore = -Infinity, notAfter }: { readonly notBefore?: number; readonly notAfter: number },
  now: number,
): "expired" | "expiring" | null {
  if (now > notAfter) return "expired";
  return notAfter - now < Math.min(NOTICE_DAYS[what] * DAY_MS, (notAfter - notBefore) / 3)
    ? "expiring"
    : null;
}
