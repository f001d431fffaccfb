import type { ServiceReport } from "#shared/model/service-reports.ts";

/** Limit on the combined check output in a host's report, which every agent stores. */
const OUTPUTS_CHARS_MAX = 16_384;

/** Truncates each service's health check output to an equal share of the host's limit. */
export function truncateOutputs(reports: readonly ServiceReport[]): readonly ServiceReport[] {
  const each = Math.floor(OUTPUTS_CHARS_MAX / Math.max(1, reports.length));
  return reports.map((report) =>
    report.output.length <= each
      ? report
      : { ...report, output: report.output.slice(0, each).toWellFormed() },
  );
}
