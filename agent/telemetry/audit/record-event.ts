import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { journalFields } from "#shared/registry/append-audit-entry.ts";
import {
  AUDIT_NAME_CHARS_MAX,
  AUDIT_OBJECTS_MAX,
  type AuditEvent,
  type Via,
} from "#shared/registry/records/audit.ts";

/** Repeated events are merged into one audit entry per window of this length. */
export const AUDIT_WINDOW_MS = 10 * 60_000;
const SUBMIT_MS_MAX = 10_000;

export interface AuditDeps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly clock: Clock;
  readonly log: Log;
}

interface Event {
  readonly action: AuditEvent;
  readonly by: string;
  readonly via: Via;
  readonly objects: string[];
}

/**
 * Writes an audit event to the journal and, best effort, to the registry. The registry write is not awaited, because
 * consoles and reads must work without a quorum.
 */
export function recordEvent({ registry, log }: AuditDeps, event: Event): void {
  log.audit(journalFields(event));
  const { action, by, via } = event;
  const objects = event.objects
    .slice(0, AUDIT_OBJECTS_MAX)
    .map((name) => name.slice(0, AUDIT_NAME_CHARS_MAX).toWellFormed());
  registry
    .submit({ type: "audit.record", action, objects }, { by, via, timeoutMs: SUBMIT_MS_MAX })
    .catch((err: unknown) =>
      log.info(
        { err, action },
        "failed to submit an audit event to the registry; it may be in this journal only",
      ),
    );
}
