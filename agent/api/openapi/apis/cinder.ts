import { Type } from "typebox";

import { ChangedCluster, ClusterDetail, ClusterSummary } from "#agent/api/dialects/cinder/cluster-view.ts";
import { ServiceView } from "#agent/api/dialects/cinder/services.ts";
import { VersionView } from "#agent/api/dialects/cinder/version-discovery.ts";
import { ProjectView, TokenView } from "#agent/api/dialects/openstack-identity/token-view.ts";
import type { ApiDescription } from "#agent/api/openapi/api-description-types.ts";
import { described, Integer, object, Text } from "#agent/api/openapi/operation.ts";

/** Routes that only return an explanatory error. */
const STUB_ROUTES = /\/(?:clusters\/:name|os-services\/:action)$/;

export const CINDER: ApiDescription = {
  title: "muster's Cinder clusters API",
  about: `Manages service groups for clients of OpenStack's volume service. In this API, a cluster is a service group. A service is a program that a host monitors.

Send \`OpenStack-API-Version: volume 3.7\` or later, up to 3.70: earlier versions have no clusters and return 404. The paths are also served under \`/volume\`, and without a project.`,
  base: "",
  pathOf: (method, url) => {
    if (method === "PUT" && STUB_ROUTES.test(url)) return null;
    return url.replace(/^\/volume\/v3/, "/v3").replace(/^\/v3\/(clusters|os-services)/, "/v3/:project/$1");
  },
  headers: {
    "OpenStack-API-Version": Type.String({
      description: "The microversion, such as `volume 3.70`. Default: 3.0.",
    }),
  },
  error: described(
    Type.Record(Text, object({ code: Integer, message: Text })),
    "An object with one key that names the error, such as `badRequest` or `itemNotFound`. In the Identity API the key is `error`.",
  ),
  named: {
    ClusterSummary,
    ChangedCluster,
    Cluster: ClusterDetail,
    Service: ServiceView,
    Version: VersionView,
    Token: TokenView,
    Project: ProjectView,
  },
  pathParams: {
    project: "Any string; muster has no projects.",
    name: "Name of a cluster, with its backend (`storage@lvm`) or without.",
    user: "Name of a user.",
  },
  chapters: {
    Clusters:
      "A cluster consists of the services with the same cluster name and binary. It is up while any of its services is up.",
    Versions: "API version discovery, which clients use before they log in.",
    Identity:
      "Authentication for OpenStack clients, on hosts with the setting `openstack.identity`. A token is valid for an hour, in both the Cinder and Senlin APIs.",
  },
};
