import type { ServerName } from "#agent/api/dialect-servers.ts";
import type { Route } from "#agent/api/http/route-table.ts";

import { CINDER } from "./apis/cinder.ts";
import { GANETI } from "./apis/ganeti.ts";
import { NATIVE } from "./apis/native.ts";
import { ORCHESTRATOR } from "./apis/orchestrator.ts";
import { REDIS } from "./apis/redis.ts";
import { SENLIN } from "./apis/senlin.ts";
import type { ApiDescription } from "./api-description-types.ts";
import { documentOf } from "./document-builder.ts";
import { PAGE_POLICY, renderPage } from "./html-page.ts";

export const DESCRIPTIONS: Readonly<Record<ServerName, ApiDescription>> = {
  native: NATIVE,
  redis: REDIS,
  orchestrator: ORCHESTRATOR,
  ganeti: GANETI,
  senlin: SENLIN,
  cinder: CINDER,
};

/** An API's OpenAPI document and HTML page. `policy` is the page's Content-Security-Policy. */
export interface Published {
  readonly json: Buffer;
  readonly page: Buffer;
  readonly policy: string;
}

export function publish(name: ServerName, routes: readonly Route[], directory: string): Published {
  const document = documentOf(DESCRIPTIONS[name], routes);
  const page = renderPage(document, { name, names: Object.keys(DESCRIPTIONS), directory });
  return { json: Buffer.from(JSON.stringify(document)), page: Buffer.from(page), policy: PAGE_POLICY };
}
