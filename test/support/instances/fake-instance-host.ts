import type { TaskHandler } from "#agent/ports/jobs.ts";
import type { HostReport } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { exportOf } from "#shared/manifest/saved-specs.ts";
import {
  REMOTE_IMPORT_LOG_PREFIX,
  PREPARE_TRANSFER_TASK,
  RECEIVE_INSTANCE_TASK,
  SEND_INSTANCE_TASK,
} from "#shared/instances/cross-cluster-moves.ts";
import { SETTLE_TASK } from "#shared/instances/job-steps.ts";
import { EXPORT_TASK, IMPORT_TASK, RECREATE_DISKS_TASK } from "#shared/instances/operation-plans.ts";
import type { HostInstances, InstanceExport, InstanceReport } from "#shared/model/instance-reports.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { AWAIT_BALANCERS_TASK } from "#shared/scaling-groups/balancer-wait.ts";
import { AWAIT_EXIT_TASK, AWAIT_REFERENCES_TASK } from "#shared/instances/before-release-plans.ts";
import { SNAPSHOT_TASK } from "#shared/instances/backup-plans.ts";
import { RESTORE_VOLUME_TASK } from "#shared/instances/volumes/backup-plans.ts";
import { MAKE_VOLUME_TASK } from "#shared/instances/volumes/creation-plans.ts";
import { PREPARE_IMAGE_TASK } from "#shared/instances/image-preparation.ts";
import { nextImageOf } from "#shared/scaling-groups/next-image.ts";

interface Deps {
  readonly registry: Registry;
  /** Receives the host's reports. */
  readonly onReport: (report: HostReport) => void;
}

/** Dummy credentials in the format that clusters authenticate each other with. They are never verified. */
const PROOF = {
  handshake: [0, "a1", "b2"],
  x509_key_name: ["x509-1", "a1", "b2"],
  x509_ca: "X-Ganeti-Signature: b2/a1\n\n-----BEGIN CERTIFICATE-----\n",
};

const TRIVIAL_TASKS = [
  IMPORT_TASK,
  RECREATE_DISKS_TASK,
  SEND_INSTANCE_TASK,
  PREPARE_IMAGE_TASK,
  AWAIT_REFERENCES_TASK,
  AWAIT_EXIT_TASK,
  AWAIT_BALANCERS_TASK,
  MAKE_VOLUME_TASK,
  SNAPSHOT_TASK,
  RESTORE_VOLUME_TASK,
];

/** A fake host whose instances reach their desired state instantly, without running anything. */
export class FakeInstanceHost implements Disposable {
  readonly #deps: Deps;
  readonly #self: Omit<HostReport, "instances">;
  readonly #images: HostInstances["systems"];
  readonly #reports = new Map<string, InstanceReport>();
  readonly #exports = new Map<string, InstanceExport>();
  readonly #subscription: Disposable;

  constructor(deps: Deps, self: Omit<HostReport, "instances">, images: HostInstances["systems"]) {
    this.#deps = deps;
    this.#self = self;
    this.#images = images;
    this.#subscription = deps.registry.onChange((changes) => {
      for (const { topic, id } of changes) if (topic === "instances") this.#reconcile(id);
      for (const instance of deps.registry.state.instances.values())
        if (this.#reports.has(instance.uuid) && nextImageOf(deps.registry.state, instance) !== null)
          this.#reconcile(instance.uuid);
    });
    this.#publishReport();
  }

  /** The fake host's task handlers. They never lose or copy a disk. */
  get works(): readonly TaskHandler[] {
    return [
      {
        name: SETTLE_TASK,
        execute: async ({ params }) => {
          this.#reconcile(String(params["uuid"]));
          return { state: this.#reports.get(String(params["uuid"]))?.state ?? null };
        },
      },
      {
        name: EXPORT_TASK,
        execute: async ({ params }) => {
          const known = this.#deps.registry.state.instances.get(String(params["uuid"]));
          if (known !== undefined) this.#exports.set(known.name, exportOf(known));
          this.#publishReport();
        },
      },
      { name: PREPARE_TRANSFER_TASK, execute: async () => PROOF },
      {
        name: RECEIVE_INSTANCE_TASK,
        execute: async ({ params, appendLog }) => {
          const create = params["create"] as CommandOf<"instance.create">;
          const place = ["127.0.0.1", 4711, "a1", "b2", "c3"];
          const disks = create.disks.map(() => place);
          appendLog(REMOTE_IMPORT_LOG_PREFIX + JSON.stringify({ disks, x509_ca: PROOF.x509_ca }));
          await this.#deps.registry.submit(create, { by: "agent" });
          return null;
        },
      },
      ...TRIVIAL_TASKS.map((name) => ({
        name,
        execute: async () => null,
      })),
    ];
  }

  [Symbol.dispose](): void {
    this.#subscription[Symbol.dispose]();
  }

  #reconcile(uuid: string): void {
    const { registry } = this.#deps;
    const { peer } = this.#self;
    const known = registry.state.instances.get(uuid);
    const before = JSON.stringify([...this.#reports]);
    if (known?.host === peer && known.deleting === undefined)
      this.#reports.set(uuid, reportOf(known, nextImageOf(registry.state, known)));
    else this.#reports.delete(uuid);
    if (JSON.stringify([...this.#reports]) !== before) this.#publishReport();
    if (known === undefined) return;
    const instanceRef = { uuid, term: known.term };
    if (known.host === peer && known.deleting) this.#submit({ type: "instance.deleted", ...instanceRef });
    if (known.host === peer && known.source !== null)
      this.#submit({ type: "instance.arrived", ...instanceRef });
    if (known.former === peer && known.host === null && !known.released)
      this.#submit({ type: "instance.released", ...instanceRef });
  }

  #submit(command: Parameters<Registry["submit"]>[0]): void {
    void this.#deps.registry.submit(command, { by: "agent" });
  }

  #publishReport(): void {
    const instances = [...this.#reports.values()];
    const offer = { systems: this.#images, shared: null, limits: "none" as const, used: 0 };
    const exports = [...this.#exports.values()];
    this.#deps.onReport({ ...this.#self, instances: { ...offer, exports, instances } });
  }
}

function reportOf({ uuid, wanted: desired, memory, vcpus }: Instance, next: string | null): InstanceReport {
  const prepared = next !== null && { nextImage: { image: next, why: "" } };
  return { ...prepared, uuid, state: desired === "up" ? "up" : "down", memory: memory.max, vcpus, why: "" };
}
