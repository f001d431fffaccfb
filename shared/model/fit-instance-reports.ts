import { HOST_FACTS_BYTES_MAX } from "#shared/lib/limits.ts";
import type { InstanceReport } from "./instance-reports.ts";

/** The instances' share of a host's report. Its peers would drop a larger report whole. */
const BYTES_MAX = (HOST_FACTS_BYTES_MAX * 3) / 4;
/** Keeps `HOST_RESTARTED` whole. */
const SHORT_TEXT_CHARS = 24;

const UTF8 = new TextEncoder();
const bytesOf = (value: object): number => UTF8.encode(JSON.stringify(value)).length;

/** Shortens the texts of as many reports as needed, the last ones first, so that every instance's state is reported. */
export function fitInstanceReports(reports: readonly InstanceReport[]): InstanceReport[] {
  let excess = bytesOf(reports) - BYTES_MAX;
  return reports
    .toReversed()
    .map((report) => {
      if (excess <= 0) return report;
      const short = shortened(report);
      excess -= bytesOf(report) - bytesOf(short);
      return short;
    })
    .toReversed();
}

function shortened({
  exposure: _exposure,
  outdated: _outdated,
  missingDefaults: _missingDefaults,
  ...report
}: InstanceReport): InstanceReport {
  const { end, health, nextImage, backupError } = report;
  return {
    ...withShortReason(report),
    ...(end && { end: { ...withShortReason(end), said: "" } }),
    ...(health && { health: withShortReason(health) }),
    ...(nextImage && { nextImage: withShortReason(nextImage) }),
    ...(backupError && { backupError: clipped(backupError) }),
  };
}

const withShortReason = <T extends { readonly why: string }>(part: T): T => ({
  ...part,
  why: clipped(part.why),
});
const clipped = (text: string): string =>
  text.length <= SHORT_TEXT_CHARS ? text : `${text.slice(0, SHORT_TEXT_CHARS).toWellFormed()}…`;
