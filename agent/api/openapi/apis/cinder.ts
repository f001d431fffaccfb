import { Type } from "typebox";

import {
  AnyObject,
  each,
  Flag,
  returns,
  object,
  orNull,
  Text,
  Texts,
  described,
  Integer,
  type ApiDescription,
} from "#agent/api/openapi/api-description.ts";

const State = Type.Enum(["up", "down"]);
const Status = Type.Enum(["enabled", "disabled"]);
const Time = described(Text, "UTC without a zone; empty for never.");
const SUMMARY = { ...each("name binary", Text), state: State, status: Status };
const REPLICATION = { replication_status: described(orNull(Text), "Since 3.26.") };
const BACKEND = { ...REPLICATION, frozen: Flag, active_backend_id: orNull(Text) };

const ClusterSummary = object(SUMMARY, REPLICATION);
const ChangedCluster = object({ ...SUMMARY, disabled_reason: orNull(Text) }, REPLICATION);
const Cluster = object(
  {
    ...SUMMARY,
    ...each("num_hosts num_down_hosts", Integer),
    ...each("last_heartbeat created_at updated_at", Time),
    disabled_reason: orNull(Text),
  },
  BACKEND,
);
const Service = object(
  {
    ...each("host zone binary", Text),
    state: State,
    status: Status,
    ...each("updated_at disabled_reason", orNull(Text)),
  },
  { cluster: orNull(Text), ...BACKEND, backend_state: State },
);
const Version = object({
  ...each("id status version min_version updated", Text),
  links: Type.Array(object(each("rel href", Text))),
});
const Versions = object({ versions: Type.Array(Version) });

const Named = object(each("id name", Text));
const Catalog = Type.Array(
  object({
    ...each("id type name", Text),
    endpoints: Type.Array(object(each("id interface region url", Text))),
  }),
);
const Token = object(
  {
    methods: Texts,
    user: Named,
    project: Named,
    roles: Type.Array(Named),
    ...each("issued_at expires_at", Text),
  },
  { catalog: Catalog },
);
const Project = object({ ...each("id name domain_id", Text), enabled: Flag });
const PROJECTS = returns(object({ projects: Type.Array(Project), links: AnyObject }));
const TOKEN = { body: object({ token: Token }), headers: { "X-Subject-Token": "The token." } };
const SUBJECT = {
  headers: { "X-Subject-Token": described(Text, "The token that is meant.") },
  needs: ["X-Subject-Token"],
};

const FILTERS = {
  query: {
    ...each("name binary", Text),
    ...each("is_up disabled", Flag),
    ...each("num_hosts num_down_hosts", Integer),
    ...each("replication_status active_backend_id", described(Text, "Since 3.26.")),
    frozen: described(Flag, "Since 3.26."),
  },
};
const CHANGED = returns(object({ cluster: ChangedCluster }));

/** Routes that only return an explanatory error. */
const STUB_ROUTES = /\/(?:clusters\/:name|os-services\/:action)$/;

export const CINDER: ApiDescription = {
  title: "muster's Cinder clusters API",
  about: `Clusters of services, as clients of OpenStack's volume service expect. A service is a program that a host watches.

Send \`OpenStack-API-Version: volume 3.7\` or later, up to 3.70: earlier versions have no clusters and answer 404. The paths are also served below \`/volume\`, and without a project.`,
  base: "",
  pathOf: (method, url) => {
    if (method === "PUT" && STUB_ROUTES.test(url)) return null;
    return url.replace(/^\/volume\/v3/, "/v3").replace(/^\/v3\/(clusters|os-services)/, "/v3/:project/$1");
  },
  headers: { "OpenStack-API-Version": Type.String({ description: "Such as `volume 3.70`. Default: 3.0." }) },
  error: described(
    Type.Record(Text, object({ code: Integer, message: Text })),
    "Has one key, such as `badRequest` or `itemNotFound`; `error` in the Identity API.",
  ),
  named: { ClusterSummary, ChangedCluster, Cluster, Service, Version, Token, Project },
  pathParams: {
    project: "Any text: there are no projects.",
    name: "Name of a cluster, with its backend (`storage@lvm`) or without.",
    user: "Name of a user.",
  },
  chapters: {
    Clusters: {
      about: "Services with the same cluster name and binary. One is up while any of its services is.",
      operations: {
        "GET /v3/:project/clusters": [
          "listClusters",
          "List clusters",
          returns(object({ clusters: Type.Array(ClusterSummary) }), FILTERS),
        ],
        "GET /v3/:project/clusters/detail": [
          "listClusterDetails",
          "List clusters in full",
          returns(object({ clusters: Type.Array(Cluster) }), FILTERS),
        ],
        "GET /v3/:project/clusters/:name": [
          "getCluster",
          "One cluster",
          returns(object({ cluster: Cluster })),
        ],
        "PUT /v3/:project/clusters/disable": ["disableCluster", "Take a cluster out of use", CHANGED],
        "PUT /v3/:project/clusters/enable": ["enableCluster", "Put it back into use", CHANGED],
        "GET /v3/:project/os-services": [
          "listServices",
          "List services",
          returns(object({ services: Type.Array(Service) }), { query: each("host binary", Text) }),
        ],
      },
    },
    Versions: {
      about: "What clients look for before they log in.",
      operations: {
        "GET /volume": [
          "listVersions",
          "The versions of this API",
          { responses: { 300: { body: Versions } } },
        ],
        "GET /v3": ["getVersion", "The range of microversions", returns(Versions)],
      },
    },
    Identity: {
      about:
        "Logins for OpenStack's clients, on hosts with the setting `openstack.identity`. A token lasts an hour, and counts in this API and Senlin's.",
      operations: {
        "POST /v3/auth/tokens": [
          "createToken",
          "Log in with a password or a token",
          { responses: { 201: TOKEN } },
        ],
        "GET /v3/auth/tokens": ["getToken", "Look at a token", { ...SUBJECT, responses: { 200: TOKEN } }],
        "DELETE /v3/auth/tokens": ["revokeToken", "Revoke a token", { ...SUBJECT, responses: { 204: {} } }],
        "GET /v3/auth/catalog": [
          "getCatalog",
          "Where the services are",
          returns(object({ catalog: Catalog, links: AnyObject })),
        ],
        "GET /v3/auth/projects": ["listOwnProjects", "The caller's projects", PROJECTS],
        "GET /v3/projects": ["listProjects", "List projects, of which there is one", PROJECTS],
        "GET /v3/projects/default": ["getProject", "The one project", returns(object({ project: Project }))],
        "GET /v3/users/:user/projects": ["listUserProjects", "A user's projects", PROJECTS],
      },
    },
  },
};
