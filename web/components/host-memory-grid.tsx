import { useState } from "preact/hooks";

import type { LiveHost } from "#shared/contract/dashboard.ts";
import { linkTo } from "#web/data/hash-route.ts";
import { count, memoryUsed, percent, hostStateOf, type Tone } from "#web/data/formatting.ts";

import { Badge } from "./small-display-components.tsx";

/** Maximum unhealthy hosts per zone that are listed by name below the host grid. */
const NAMED_MAX = 3;
const WORST_FIRST: readonly Tone[] = ["bad", "warn", "quiet"];

interface Cell {
  readonly name: string;
  readonly tone: Tone;
  readonly text: string;
  readonly memory: number | null;
  readonly votes: boolean;
}

function cellOf(host: LiveHost, hostsWithIssues: ReadonlySet<string>): Cell {
  const state = hostStateOf(host);
  const hasIssue = state.tone === "good" && hostsWithIssues.has(host.name);
  return {
    name: host.name,
    ...(hasIssue ? { tone: "warn", text: "Needs attention" } : state),
    memory: host.liveness === "alive" ? memoryUsed(host) : null,
    votes: host.role === "leader" || host.role === "voter",
  };
}

/** A grid of a zone's hosts, each square filled by memory use. It is one tab stop; arrow keys move within it. */
export function HostMap(props: {
  readonly zone: string;
  readonly hosts: readonly LiveHost[];
  readonly hostsWithIssues: ReadonlySet<string>;
}) {
  const [chosen, choose] = useState(0);
  const cells = props.hosts.map((host) => cellOf(host, props.hostsWithIssues));
  const unhealthy = WORST_FIRST.flatMap((tone) => cells.filter((cell) => cell.tone === tone));
  const up = props.hosts.filter(({ liveness }) => liveness === "alive").length;
  return (
    <section class="map">
      <header>
        <h2>{props.zone}</h2>
        <span class="muted small">
          {up} of {cells.length} up
        </span>
      </header>
      <div class="cells" role="toolbar" aria-label={`Hosts: ${props.zone}`} onKeyDown={moveFocus}>
        {cells.map(({ name, tone, text, memory, votes }, at) => (
          <a
            key={name}
            class={`${tone}${votes ? " votes" : ""}`}
            href={linkTo("hosts", name)}
            aria-label={[name, text, votes && "voter", memory !== null && `memory ${percent(memory)}`]
              .filter(Boolean)
              .join(" · ")}
            style={{ "--used": percent(memory ?? 0) }}
            tabIndex={at === Math.min(chosen, cells.length - 1) ? 0 : -1}
            onFocus={() => choose(at)}
          />
        ))}
      </div>
      {unhealthy.length > 0 && (
        <div class="row">
          {unhealthy.slice(0, NAMED_MAX).map(({ name, tone, text }) => (
            <a key={name} href={linkTo("hosts", name)}>
              <Badge tone={tone}>
                {name} · {text}
              </Badge>
            </a>
          ))}
          {unhealthy.length > NAMED_MAX && (
            <span class="muted small">and {count(unhealthy.length - NAMED_MAX, "other")}</span>
          )}
        </div>
      )}
    </section>
  );
}

function moveFocus(event: KeyboardEvent): void {
  const cells = [...(event.currentTarget as HTMLElement).children] as HTMLElement[];
  const at = cells.indexOf(event.target as HTMLElement);
  const columns = cells.filter(({ offsetTop }) => offsetTop === cells[0]?.offsetTop).length;
  const indexByKey: Readonly<Record<string, number>> = {
    ArrowLeft: at - 1,
    ArrowRight: at + 1,
    ArrowUp: at - columns,
    ArrowDown: at + columns,
    Home: 0,
    End: cells.length - 1,
  };
  const to = indexByKey[event.key];
  // Leave Alt+arrow to the browser's history navigation.
  if (to === undefined || event.altKey || event.metaKey) return;
  event.preventDefault();
  cells[to]?.focus();
}

export function MapLegend() {
  return (
    <ul class="row legend muted small" aria-hidden="true">
      {Object.entries({
        good: "Up (fill: memory use)",
        "good votes": "Voter",
        warn: "Needs attention",
        bad: "Down",
      }).map(([className, text]) => (
        <li key={className} class="row">
          <i class={className} />
          {text}
        </li>
      ))}
    </ul>
  );
}
