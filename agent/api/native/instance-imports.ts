import { randomUUID } from "node:crypto";

import { waitForExportReport } from "#agent/api/export-reports.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { exportNameOf, findExport } from "#shared/instances/export-lookup.ts";
import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import { creationOrder, defineInstance } from "#shared/manifest/instance-spec.ts";
import { keepsSavedSize, specOfExport } from "#shared/manifest/saved-specs.ts";

import { requireInstance, requireInstanceName } from "./instances.ts";
import { JOB_NOTE } from "./jobs.ts";
import { requireInstanceHost } from "./name-lookup.ts";
import { defineRoutes, WRITE } from "./route-access.ts";
import { submitJob } from "./submit-job.ts";
import { restoreExport } from "#shared/instances/restore-plans.ts";

export const instanceImportRoutes = defineRoutes("Instances", (route, { queries, jobs }) => {
  const requireExport = async (name: string) => {
    await waitForExportReport(queries, name);
    const source = findExport(queries, name);
    if (source === null) throw new AppError("not_found", { what: `the export ${name}` });
    return source;
  };

  route("POST /instances/:instance/restore-export", WRITE)
    .describe("restoreExport", "Replace an instance's disks and directory with those of an export")
    .about(`The instance keeps its settings, and may belong to a scaling group. ${JOB_NOTE}`)
    .handle(async (request, reply) => {
      const source = await requireExport(exportNameOf(request.body.export, ""));
      const instance = requireInstance(queries, request.params.instance);
      return submitJob(jobs, request, reply, {
        name: "INSTANCE_RESTORE",
        params: { instance_name: instance.name, export: source.found.name },
        ...restoreExport(queries, instance, source),
      });
    });

  route("POST /instance-imports", WRITE)
    .describe("importInstance", "Create an instance from an export")
    .about(`The instance gets new MAC and IP addresses. ${JOB_NOTE}`)
    .handle(async (request, reply) => {
      const { name, from, host, state = "up" } = request.body;
      const exportName = exportNameOf(from, requireInstanceName(name));
      const source = await requireExport(exportName);
      const { found } = source;
      const placement = host !== undefined && { host: requireInstanceHost(queries, host).name };
      const spec = { ...specOfExport(found), ...placement, state };
      const context = { view: queries, path: [], newUuid: () => randomUUID(), cipher: queries.logins.cipher };
      // The disks were made for this kind of instance, whatever the image's name means now.
      const instance = { ...defineInstance(context, name, spec), kind: found.kind };
      const shown = {
        ...(from !== undefined && { src_path: from }),
        ...(host !== undefined && { pnode: host }),
      };
      const order = creationOrder(context, instance, spec);
      return submitJob(jobs, request, reply, {
        name: "OP_INSTANCE_CREATE",
        params: { disks: [], nics: [], mode: "import", instance_name: name, ...shown, start: state === "up" },
        ...planOnLeader({
          ...order,
          where: { ...order.where, ignorePolicy: keepsSavedSize({}) },
          what: "import_instance",
          from: { peer: source.host.peer, name: found.name },
        }),
      });
    });
});
