import { Type } from "typebox";
import { Nullable } from "#shared/model/nullable.ts";

// The parts of Ganeti's responses that the CLI reads.

const Text = Type.String();

export const Tags = Type.Array(Text);

export const GanetiNetworks = Type.Array(
  Type.Object({
    name: Text,
    network: Text,
    gateway: Nullable(Text),
    free_count: Type.Number(),
    /** Node groups connected to the network, each as name, mode, link and VLAN. */
    group_list: Type.Array(Type.Array(Text)),
    inst_list: Type.Array(Text),
  }),
);

/** Result of a node evacuation job: one follow-up job per instance. */
export const MovedInstances = Type.Object({ jobs: Type.Array(Type.Tuple([Type.Boolean(), Type.Integer()])) });

export const GanetiInstances = Type.Array(Type.Object({ uuid: Text }));

/** Ganeti's error body. Some characters in `message` are escaped as HTML entities. */
export const GanetiErrorBody = Type.Object({ code: Type.Number(), message: Text });
