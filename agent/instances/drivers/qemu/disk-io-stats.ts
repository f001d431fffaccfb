import { Type } from "typebox";

import type { InstanceUsage } from "#agent/ports/instances.ts";
import type { QmpClient } from "./qmp-client.ts";

const Bytes = Type.Number({ minimum: 0 });
const Disks = Type.Array(Type.Object({ stats: Type.Object({ rd_bytes: Bytes, wr_bytes: Bytes }) }));

export async function queryDiskIo(monitor: QmpClient): Promise<Pick<InstanceUsage, "read" | "written">> {
  const disks = await monitor.query("query-blockstats", Disks);
  const sum = (of: "rd_bytes" | "wr_bytes"): number => disks.reduce((all, { stats }) => all + stats[of], 0);
  return { read: sum("rd_bytes"), written: sum("wr_bytes") };
}
