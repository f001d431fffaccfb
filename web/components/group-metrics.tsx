import type { GroupMetrics } from "#shared/contract/dashboard.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import type { ScalingGroupDetail } from "#shared/contract/scaling-groups.ts";
import { bytes, count, duration, formatList } from "#web/data/formatting.ts";
import { useWatched } from "#web/data/query-hooks.ts";

import { Card, Loaded } from "./page-layout.tsx";
import { TimeSeriesChart } from "./time-series-chart.tsx";

const MIB = 2 ** 20;
const DECIMAL = new Intl.NumberFormat("en", { maximumSignificantDigits: 3, notation: "compact" });

const decimal = (value: number): string => DECIMAL.format(Math.round(value * 1000) / 1000);
const highest = (values: readonly (number | null)[]): number => Math.max(...values.map((one) => one ?? 0));

/** Returns the top of a chart's axis: at least `least`, and a round number whose half is round too. */
function topOf(values: readonly (number | null)[], least: number): number {
  const most = Math.max(least, highest(values));
  const magnitude = 10 ** Math.floor(Math.log10(most));
  return magnitude * ([1, 2, 3, 4, 6, 8].find((step) => step * magnitude >= most) ?? 10);
}

/** Charts of a scaling group's traffic, if a load balancer passes it any, and of its resources. */
export function GroupCharts({ group }: { readonly group: ScalingGroupDetail }) {
  const { id, addresses, https_host: site } = group;
  const query = useWatched(nativeRequest("GET /elastic-clusters/:id/metrics", { id }));
  return (
    <Loaded read={query}>
      {(metrics) => (
        <>
          {metrics.not_reached.length > 0 && (
            <p class="note warn">The graphs lack the data of {formatList(metrics.not_reached)}.</p>
          )}
          {(addresses.length > 0 || Boolean(site) || metrics.requests > 0) && <Traffic {...metrics} />}
          <Resources group={group} metrics={metrics} />
        </>
      )}
    </Loaded>
  );
}

function Traffic(metrics: GroupMetrics) {
  const { at_ms: atMs, requests_per_s: requests, errors_per_s: errors, response_ms: times } = metrics;
  return (
    <Card
      title="Traffic"
      aside={`${count(metrics.requests, "request")} and ${count(metrics.errors, "error")} in the last hour`}
    >
      <div class="curves">
        <TimeSeriesChart
          label="Requests"
          unit="per second"
          atMs={atMs}
          values={requests}
          top={topOf(requests, 1)}
          format={decimal}
        />
        <TimeSeriesChart
          label="Errors"
          unit="per second"
          atMs={atMs}
          values={errors}
          top={topOf(errors, 0.1)}
          format={decimal}
          isAlarming={highest(errors) > 0}
        />
        <TimeSeriesChart
          label="Response time"
          unit="on average"
          atMs={atMs}
          values={times}
          top={topOf(times, 10)}
          format={(ms) => (ms < 1000 ? duration(ms) : `${decimal(ms / 1000)} s`)}
        />
      </div>
    </Card>
  );
}

function Resources({
  group,
  metrics,
}: {
  readonly group: ScalingGroupDetail;
  readonly metrics: GroupMetrics;
}) {
  const { id, size, vcpus, memory_mb: memoryMb } = group;
  const { at_ms: atMs } = metrics;
  // No memory means that no instance has been measured, as in the first seconds of a release.
  const memory = metrics.memory_bytes.map((used) => used || null);
  const cpus = metrics.cpus.map((used, at) => (memory[at] === null ? null : used));
  const sizes = useWatched(nativeRequest("GET /elastic-clusters/:id/sizes", { id }));
  const limit = memoryMb * MIB;
  return (
    <Card title="Resources" aside="All instances together">
      <div class="curves">
        <TimeSeriesChart
          label="CPU"
          unit={vcpus > 0 ? `of ${count(vcpus, "vCPU")}` : "vCPUs"}
          atMs={atMs}
          values={cpus}
          top={topOf(cpus, 0.1)}
          format={decimal}
        />
        <TimeSeriesChart
          label="Memory"
          unit={limit > 0 ? `of ${bytes(limit)}` : ""}
          atMs={atMs}
          values={memory}
          top={
            limit > highest(memory) ? limit : 2 ** Math.ceil(Math.log2(Math.max(highest(memory), 2 * MIB)))
          }
          format={bytes}
        />
        <Loaded read={sizes}>
          {(all) => (
            <TimeSeriesChart
              label="Instances"
              atMs={all.at_ms}
              values={all.nodes}
              top={2 * Math.ceil((size + 1) / 2)}
              format={String}
              stepped
            />
          )}
        </Loaded>
      </div>
    </Card>
  );
}
