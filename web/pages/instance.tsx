import { nativeRequest } from "#shared/contract/native-request.ts";
import { instanceStatusWord } from "#shared/contract/status-words.ts";
import { describeMount } from "#shared/contract/volume-words.ts";
import { linkTo } from "#web/data/hash-route.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { useWatched } from "#web/data/query-hooks.ts";
import { bytes, capitalize, count, UNKNOWN } from "#web/data/formatting.ts";
import { Action, withLossPreview } from "#web/components/action-button.tsx";
import { Console } from "#web/components/instance-console.tsx";
import { Card, DefinitionList, Loaded, Page } from "#web/components/page-layout.tsx";
import { Issues } from "#web/components/issue-list.tsx";
import { HostLink, Stat, RelativeTime } from "#web/components/small-display-components.tsx";
import { StatusBadge } from "#web/components/status-badge.tsx";
import { useInstanceBackups, InstanceBackups } from "#web/components/instance-backups.tsx";
import { imageLabel, KIND_NAMES } from "#web/components/workload-fields.tsx";
import { callApi } from "#web/data/api-client.ts";

import { UnreachableHostsNote } from "./backups.tsx";

const MIB = 2 ** 20;

export function Instance({ called }: { readonly called: string }) {
  const query = useWatched(nativeRequest("GET /instances/:instance", { instance: called }));
  const name = query.value?.name ?? called;
  const usage = useWatched(nativeRequest("GET /instances/:instance/usage", { instance: name })).value?.usage;
  const issues = useSnapshot().issues.filter(
    ({ kind, subject }) => kind.startsWith("instance_") && subject === name,
  );
  const hasDisks = (query.value?.disks_mb.length ?? 0) > 0;
  const isVm = query.value?.kind === "vm";
  const backups = useInstanceBackups(hasDisks);
  const actions =
    query.value?.state === "up" && query.value.status !== "USER_down" ? (
      <>
        <Action
          label="Restart"
          needs="operator"
          ask={`Restart ${name}?`}
          {...withLossPreview(() => nativeRequest("POST /instances/:instance/restart", { instance: called }))}
          done={`${name} is restarted`}
        />
        <Action
          label="Stop"
          kind="danger"
          needs="operator"
          ask={`Stop ${name}?`}
          {...withLossPreview(() => nativeRequest("POST /instances/:instance/stop", { instance: called }))}
          done={`${name} is stopped`}
        />
      </>
    ) : (
      <Action
        label="Start"
        kind="primary"
        needs="operator"
        run={() => callApi("POST /instances/:instance/start", { instance: called })}
        done={`${name} is started`}
      />
    );
  return (
    <Page
      title={name}
      under={["Instances", "instances"]}
      badge={query.value && <StatusBadge word={instanceStatusWord(query.value)} />}
      actions={query.value && actions}
    >
      <Issues issues={issues} />
      <Loaded read={query}>
        {({
          uuid,
          scaling_group: group,
          kind,
          vcpus,
          memory_mb,
          disks_mb,
          volumes,
          host,
          replica,
          image,
          addresses,
          port,
          tags,
          problem,
          last_exit,
        }) => (
          <>
            <section class="card stats" aria-label="Resource usage">
              <Stat
                label="CPU usage"
                value={usage?.cpus?.toFixed(2) ?? UNKNOWN}
                about={`of ${count(vcpus, "vCPU")}`}
              />
              <Stat
                label="Memory"
                value={bytes(usage?.memory_bytes)}
                about={
                  isVm ? `with QEMU; the VM has ${bytes(memory_mb * MIB)}` : `of ${bytes(memory_mb * MIB)}`
                }
              />
              <Stat
                label="Disk"
                value={bytes(usage?.disk_used_bytes)}
                about={
                  disks_mb.length === 0
                    ? "no disks"
                    : `of ${disks_mb.map((size) => bytes(size * MIB)).join(" + ")}`
                }
              />
              <Stat
                label="Network sent"
                value={bytes(usage?.network_sent_bytes)}
                about={
                  typeof usage?.network_received_bytes === "number"
                    ? `${bytes(usage.network_received_bytes)} received`
                    : "not measured"
                }
              />
            </section>
            <Card title="Details">
              <DefinitionList
                of={{
                  Host: host && <HostLink name={host} />,
                  "Scaling group": group && <a href={linkTo("applications", group)}>{group}</a>,
                  "Disk replica": replica?.host && <HostLink name={replica.host} />,
                  Volumes: volumes && (
                    <a href={linkTo("volumes")}>
                      {volumes.map((mount) => describeMount(mount.volume, mount)).join(", ")}
                    </a>
                  ),
                  Image: `${imageLabel(image)} (${KIND_NAMES[kind] ?? kind})`,
                  Addresses: addresses.join(", "),
                  Port: port,
                  Tags: tags.join(", "),
                  Problem: problem && capitalize(problem),
                  "Last exit": last_exit && (
                    <>
                      {capitalize(last_exit.reason)}, <RelativeTime ms={last_exit.at_ms} />
                    </>
                  ),
                }}
              />
            </Card>
            {hasDisks && (
              <Loaded read={backups}>
                {(all) => (
                  <>
                    <UnreachableHostsNote hosts={all.not_reached} />
                    <InstanceBackups
                      title="Backups"
                      name={name}
                      uuid={uuid}
                      backups={all.backups.filter((one) => one.instance_uuid === uuid)}
                    />
                  </>
                )}
              </Loaded>
            )}
            <Console instance={name} />
          </>
        )}
      </Loaded>
    </Page>
  );
}
