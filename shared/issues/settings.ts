import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { PROCESS_SETTINGS, type SettingsReport } from "#shared/model/settings.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";

import { START_AGENT } from "./cluster.ts";
import { isAliveOrSuspect, type DetectedIssue, type IssueContext } from "./rule-types.ts";

type Host = SettingsReport & { readonly name: string; readonly architecture: string };

export function settingsIssues({ registry, membership }: IssueContext): DetectedIssue[] {
  const hosts = membersByUid(registry).flatMap(({ peer, name }): Host[] => {
    const view = membership.view(peer);
    if (!isAliveOrSuspect(view) || view.report?.settings === undefined) return [];
    return [{ ...view.report.settings, name, architecture: view.report.facts.static.cpu.architecture }];
  });
  const byArchitecture = Map.groupBy(hosts, ({ architecture }) => architecture);
  return [
    ...hosts.flatMap(rejectedSettings),
    ...pendingRestarts(hosts),
    ...differingSettings(hosts),
    ...[...byArchitecture.values()].flatMap(differingImages),
  ];
}

function rejectedSettings({ name, problem, disabled }: Host): DetectedIssue[] {
  if (problem === undefined) return [];
  return [
    {
      kind: "settings_rejected",
      subject: name,
      hosts: [name],
      since: null,
      summary: `Host ${name} cannot apply its settings: ${problem}`,
      meaning:
        disabled === undefined
          ? "The host keeps the previous values of these settings."
          : `Until it can, these are disabled on ${name}: ${disabled.join(", ")}.`,
      remedy: "Fix the cause, or change the setting. To see the values in effect:",
      command: "muster config get",
      on: name,
    },
  ];
}

function pendingRestarts(hosts: readonly Host[]): DetectedIssue[] {
  const waiting = hosts.filter(({ pending }) => pending.length > 0);
  // One rolling restart serves all hosts, except those that need a new process.
  const byRemedy = Map.groupBy(waiting, ({ name, pending }) =>
    pending.some((key) => PROCESS_SETTINGS.includes(key)) ? name : null,
  );
  return [...byRemedy].map(([on, group]) => ({
    kind: "restart_required",
    subject: on ?? "settings",
    hosts: namesOf(group),
    since: null,
    summary: `Changed settings need a restart on ${formatNameList(namesOf(group))}`,
    meaning: `The previous values still apply: ${[...new Set(group.flatMap(({ pending }) => pending))].join(", ")}.`,
    remedy: "Databases and instances keep running while an agent restarts:",
    ...(on === null ? { command: "muster restart --rolling" } : { command: START_AGENT, on }),
  }));
}

function differingSettings(hosts: readonly Host[]): DetectedIssue[] {
  return [...new Set(hosts.flatMap(({ uniform }) => Object.keys(uniform)))].flatMap((key) => {
    const compared = hosts.filter(({ uniform }) => uniform[key] !== null);
    const variants = variantsOf(compared, ({ uniform }) => uniform[key] ?? "the default");
    if (variants.length < 2) return [];
    return {
      kind: "settings_differ",
      subject: key,
      hosts: variants.slice(1).flatMap(({ names }) => names),
      since: null,
      summary: `Hosts differ in the setting ${key}`,
      meaning: `It is ${variants.map(({ value, names }) => `${value} on ${formatNameList(names)}`).join("; ")}.`,
      remedy:
        "Remove the setting from the hosts' files and use `muster config set`, with --host for an intended exception. To see where each value comes from:",
      command: "muster config diff",
    };
  });
}

function differingImages(hosts: readonly Host[]): DetectedIssue[] {
  return [...new Set(hosts.flatMap(({ images }) => Object.keys(images)))].flatMap((image) => {
    const compared = hosts.filter(({ images }) => Object.hasOwn(images, image));
    const [usual, ...others] = variantsOf(compared, ({ images }) => images[image] ?? "");
    const deviating = others.flatMap(({ names }) => names);
    if (usual === undefined || deviating[0] === undefined) return [];
    return {
      kind: "images_differ",
      subject: image,
      hosts: deviating,
      since: null,
      summary: `Image ${image} on ${formatNameList(deviating)} differs from the one on ${formatNameList(usual.names)}`,
      meaning: "What an instance of this image runs depends on its host.",
      remedy:
        "Give the image the same command and checksum in every host's settings file, then restart the agent:",
      command: START_AGENT,
      on: deviating[0],
    };
  });
}

/** Groups the hosts by a value, the most common first. */
function variantsOf(hosts: readonly Host[], valueOf: (host: Host) => string) {
  return [...Map.groupBy(hosts, valueOf)]
    .map(([value, group]) => ({ value, names: namesOf(group) }))
    .toSorted((a, b) => b.names.length - a.names.length);
}

function namesOf(hosts: readonly Host[]): string[] {
  return hosts.map(({ name }) => name);
}
