import type { DocumentPath } from "#shared/contract/check-document.ts";
import { TASK_TEMPLATE_FIELDS, type TaskSpec } from "#shared/contract/tasks.ts";
import { whyInvalidSchedule, whyInvalidTimeZone } from "#shared/lib/cron-schedule.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { requireAddressTargets } from "#shared/manifest/address-targets.ts";
import { invalid, type Draft } from "#shared/manifest/draft.ts";
import { withRemovedFields } from "#shared/manifest/omitted-fields.ts";
import { oneOffOrder } from "#shared/manifest/one-off-order.ts";
import { compact, diff, formatSize, stepsOf, unmask, type Section } from "#shared/manifest/section.ts";
import { requireReferences, shortImageName } from "#shared/manifest/workload-references.ts";
import { maskedSpec } from "#shared/model/instance-fields.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { TASK_TIMEOUT_S_DEFAULT, TIME_ZONE_DEFAULT } from "#shared/model/tasks.ts";
import { allTasks, taskNamed } from "#shared/registry/queries/tasks.ts";
import { optionsOf } from "#shared/registry/records/instance.ts";
import type { Task, TaskTemplate } from "#shared/registry/records/task.ts";
import { decryptValues, encryptValues, shownValues } from "#shared/model/workload-values.ts";
import { describeVolumes, parseVolumes } from "#shared/manifest/volume-spec.ts";
import { ownVolumesIn } from "#shared/model/volume-mounts.ts";

const KIND = "task";
const DEFAULTS = { vcpus: 0, time_zone: TIME_ZONE_DEFAULT, timeout_s: TASK_TIMEOUT_S_DEFAULT };

type Definition = Pick<Task, "template" | "schedule" | "timeZone" | "timeoutS">;

function describeTask({ template, schedule, timeZone, timeoutS }: Definition) {
  return {
    ...template,
    ...(template.volumes && { volumes: describeVolumes(template.volumes) }),
    memory: formatSize(template.memory),
    schedule,
    time_zone: timeZone,
    timeout_s: timeoutS,
  };
}

/** Fills in a description's defaults, and validates it by defining the instance of a run. */
function defineTask(draft: Draft, path: DocumentPath, name: string, given: TaskSpec): Definition {
  const { view, options } = draft;
  const stored = taskNamed(view.registry, name)?.template;
  const clear = stored && decryptValues(stored, options.cipher);
  const spec = unmask(path, pickFields(given, TASK_TEMPLATE_FIELDS), clear, clear && maskedSpec(clear));
  const owner = { kind: "task", id: "", name } as const;
  const { wish: run } = oneOffOrder({ view, path, newUuid: options.newUuid }, spec, owner);
  if (INSTANCE_KINDS[run.kind].isVm) throw invalid([...path, "image"], "must be a program or a container");
  const [own] = Object.keys(ownVolumesIn(parseVolumes(spec.volumes)));
  if (own !== undefined)
    throw invalid([...path, "volumes", own], "must name a volume, because a run keeps no data of its own");
  const template: TaskTemplate = {
    image: run.system,
    memory: run.memory.max,
    vcpus: run.vcpus,
    ...optionsOf(run),
    ...compact({
      volumes: run.mounts,
      params: run.params,
      nics: spec.nics?.map(({ ip: _ip, mac: _mac, ...nic }) => nic),
      group: spec.group,
    }),
  };
  requireReferences(view, path, template, draft.newDatabases);
  requireAddressTargets(view, path, template, draft);
  const schedule = given.schedule?.trim().replaceAll(/\s+/g, " ") ?? null;
  const { time_zone: timeZone = TIME_ZONE_DEFAULT, timeout_s: timeoutS = TASK_TIMEOUT_S_DEFAULT } = given;
  const rules = {
    schedule: schedule === null ? null : whyInvalidSchedule(schedule),
    time_zone: whyInvalidTimeZone(timeZone),
  };
  for (const [field, rule] of Object.entries(rules)) if (rule !== null) throw invalid([...path, field], rule);
  return { template: encryptValues(template, options.cipher, stored), schedule, timeZone, timeoutS };
}

function planTask(draft: Draft, name: string, spec: TaskSpec): void {
  const path = ["tasks", name];
  const existing = taskNamed(draft.state, name);
  const definition = defineTask(draft, path, name, spec);
  const fields = existing
    ? withRemovedFields(diff(describeTask(existing), describeTask(definition), maskedSpec), spec, DEFAULTS)
    : diff(null, compact(describeTask(definition), DEFAULTS), maskedSpec);
  if (fields.length === 0) return;
  const id = existing?.id ?? draft.options.newUuid();
  const steps = stepsOf([{ type: "task.define", id, name, ...definition }]);
  draft.add({ action: existing ? "change" : "create", kind: KIND, name, fields, path, steps });
}

export const tasksSection: Section = {
  key: "tasks",
  followsRollouts: true,
  export({ view, showsSecrets, cipher }) {
    const entries = allTasks(view.registry).map((task) => {
      const described = { ...describeTask(task), image: shortImageName(view, task.template.image) };
      return [
        task.name,
        compact(showsSecrets ? shownValues(described, cipher) : maskedSpec(described), DEFAULTS),
      ] as const;
    });
    return Object.fromEntries(entries);
  },
  *apply(draft, { tasks = {} }) {
    for (const [name, spec] of Object.entries(tasks)) yield planTask(draft, name, spec);
  },
  *prune(draft, { tasks = {} }) {
    for (const { id, name } of allTasks(draft.state)) {
      if (Object.hasOwn(tasks, name)) continue;
      const steps = stepsOf([{ type: "task.remove", id }]);
      yield draft.add({ action: "delete", kind: KIND, name, fields: [], path: ["tasks"], steps });
    }
  },
};
