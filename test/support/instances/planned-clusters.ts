import { expect } from "vitest";

import { checkDocument } from "#shared/contract/check-document.ts";
import { Manifest } from "#shared/contract/manifest.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { Prng } from "#shared/lib/prng.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { invalid, type Draft } from "#shared/manifest/draft.ts";
import { planManifest } from "#shared/manifest/manifest.ts";
import type { HostInstances } from "#shared/model/instance-reports.ts";
import { clusterViewOf, makeHostView, withHosts } from "./instance-builders.ts";
import { NO_CIPHER, type ValueCipher } from "#shared/model/workload-values.ts";

// Clusters of two hosts, as the dry run of a manifest leaves them. They have the secret `cert` and three images.

const FILE = { checksum: "a".repeat(64) };
const IMAGES = {
  app: { command: ["/app"] },
  box: { kind: "container", file: FILE },
  os: { kind: "vm", file: FILE },
};
export const NO_HAPROXY: Partial<HostInstances> = {
  registryImages: [{ kind: "process" }, { kind: "vm" }, { kind: "container" }],
  forwardsPorts: true,
  containerVolumes: { reports: [] },
};
export const HOST = { ...NO_HAPROXY, defaultBalancer: "0.0.0.0" };
export const openLogins = () => expect.unreachable();

export function plan(
  clusterView: ClusterView,
  document: unknown,
  prunes = false,
  at = 0 as EpochMs,
  cipher: ValueCipher = NO_CIPHER,
): Draft {
  const checked = checkDocument(Manifest, document);
  if ("problems" in checked) throw invalid(checked.problems[0]?.path ?? [], checked.problems[0]?.rule ?? "");
  const steps = planManifest({ clusterView, at, random: new Prng(0) }, checked.value, {
    by: "admin",
    prunes,
    newUuid: () => crypto.randomUUID(),
    openLogins,
    cipher,
    parseSetting: () => expect.unreachable(),
    reports: { statusOf: () => expect.unreachable(), isInGrace: () => false },
  });
  for (let step = steps.next(); ; step = steps.next()) if (step.done) return step.value;
}

export function clusterWith(
  manifest: object = {},
  { host = HOST }: { readonly host?: Partial<HostInstances> } = {},
) {
  const log = withHosts(2);
  log.must({ type: "secret.set", name: "cert", ciphertext: "x" });
  const { view } = plan(clusterViewOf(log, [makeHostView(host), makeHostView(host)]), { images: IMAGES });
  return plan(view, manifest).view;
}

/** Gives each host's agent a listener. */
export function withListener(
  view: ClusterView,
  listener: { readonly port: number; readonly address?: string; readonly setting?: string },
): ClusterView {
  const listeners = [{ address: "0.0.0.0", setting: "api_listen", ...listener }];
  const hostView: ClusterView["membership"]["view"] = (peer) => {
    const { report, liveness } = view.membership.view(peer);
    return { liveness, report: report && { ...report, listeners } };
  };
  return { ...view, membership: { view: hostView } };
}
