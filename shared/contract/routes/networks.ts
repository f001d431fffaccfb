import { StartedJob } from "#shared/contract/databases.ts";
import { NetworkLink, NetworkList, NewNetwork } from "#shared/contract/networks.ts";

const started = { response: { 202: StartedJob } };

/** The native routes for networks. */
export const NETWORK_ROUTES = {
  "GET /networks": { response: { 200: NetworkList } },
  "POST /networks": { ...started, body: NewNetwork },
  "DELETE /networks/:network": started,
  "PUT /networks/:network/groups/:group": { ...started, body: NetworkLink },
  "DELETE /networks/:network/groups/:group": started,
};
