import type { MutationGroup } from "./mutation.ts";

export const SHARDING: MutationGroup = {
  area: "sharding",
  tests: [
    "test/unit/shared/databases/sharding/sharding.test.ts",
    "test/contract/orchestrator/sharding.test.ts",
    "test/integration/engines/tarantool-sharding.test.ts",
  ],
  mutations: [
    {
      name: "a Redis is a shard",
      edits: [
        {
          file: "shared/registry/queries/sharding.ts",
          find: "traitsOf(engines.get(uuid))?.shards !== false",
          put: "true",
        },
      ],
    },
    {
      name: "buckets are created over existing data",
      edits: [
        {
          file: "shared/databases/sharding/bucket-placement.ts",
          find: "storage?.hasData === true",
          put: "false",
        },
      ],
    },
    {
      name: "a second bootstrap counts",
      edits: [
        {
          file: "shared/registry/reducers/sharding.ts",
          find: "cluster.bucketBootstrap !== undefined",
          put: "false",
        },
      ],
    },
    {
      name: "a shard without the schema gets buckets",
      edits: [
        {
          file: "shared/databases/sharding/shard-admission.ts",
          find: "whyNotReady(own, all) !== null",
          put: "false",
        },
      ],
    },
    {
      name: "a shard with buckets is deleted without force",
      edits: [
        {
          file: "agent/api/http/destructive-routes.ts",
          find: '"DELETE /muster/v1/databases/sets/:set", "guarded"',
          put: '"DELETE /muster/v1/databases/sets/:set", "requested"',
        },
      ],
    },
    {
      name: "a source does not wait for its replicas",
      edits: [
        {
          file: "agent/databases/engines/tarantool/lua/bucket-moves.lua",
          find: "bucket[2] == 'sending'",
          put: "false",
        },
      ],
    },
    {
      name: "a source asks its replicas about a bucket before they have it",
      edits: [
        {
          file: "agent/databases/engines/tarantool/lua/bucket-moves.lua",
          find: "bucket[2] == 'readonly'",
          put: "false",
        },
      ],
    },
    {
      name: "a destination does not wait for its replicas",
      edits: [
        {
          file: "agent/databases/engines/tarantool/lua/bucket-moves.lua",
          find: "once_durable(receive(...))",
          put: "receive(...)",
        },
      ],
    },
    {
      name: "vshard's triggers read an ended transaction",
      edits: [
        {
          file: "agent/databases/engines/tarantool/lua/bucket-triggers.lua",
          find: "ffi.C.box_txn_id() == own.id",
          put: "true",
        },
      ],
    },
  ],
};
