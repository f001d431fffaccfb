import type { IncomingMessage } from "node:http";

import type { AgentServer } from "./agent-server.ts";

interface SentEvent {
  readonly event: "start" | "changes" | "reset";
  readonly id: string;
  readonly data: {
    readonly index: number;
    readonly changes?: readonly { readonly topic: string; readonly op: string; readonly id: string }[];
  };
}

/** An event that the client has processed; `reset` marks every full reload. */
export type ReceivedEvent = { readonly event: SentEvent["event"]; readonly index: number };

/**
 * An event stream client that follows the documented protocol. It caches zones, weights and nodes, rereads the records
 * that events report as changed, and resumes on any agent from its last event id.
 */
export class EventStreamClient {
  readonly zones = new Map<string, unknown>();
  readonly nodes = new Map<string, unknown>();
  weights: unknown = null;
  readonly received: ReceivedEvent[] = [];
  #lastId: string | null = null;
  #agent: AgentServer | null;
  #response: IncomingMessage | null = null;

  constructor(at: AgentServer) {
    this.#agent = at;
  }

  /** Index of the newest event. */
  get index(): number {
    return this.received.at(-1)?.index ?? 0;
  }

  /** Reconnects the event stream to the given agent. */
  moveTo(at: AgentServer): void {
    this.#agent = at;
    this.#response?.destroy();
  }

  /** Disconnects the event stream until the next `moveTo`. */
  pause(): void {
    this.#agent = null;
    this.#response?.destroy();
  }

  /** Consumes the event stream, reconnecting after every disconnect, until `signal` aborts. */
  async run(signal: AbortSignal): Promise<void> {
    signal.addEventListener("abort", () => this.#response?.destroy());
    while (!signal.aborted) {
      const at = this.#agent;
      await new Promise((resolve) => setImmediate(resolve));
      if (at === null) continue;
      try {
        this.#response = await at.stream(this.#lastId);
        for await (const event of events(this.#response)) {
          if (signal.aborted || at !== this.#agent) break;
          await this.#applyEvent(at, event);
        }
      } catch {
        // The connection was refused or dropped; the loop reconnects.
      }
    }
  }

  async #applyEvent(at: AgentServer, { event, id, data }: SentEvent): Promise<void> {
    const { index } = data;
    const first = this.#lastId === null;
    if (event === "reset" || first) await this.#readAll(at, index);
    for (const change of data.changes ?? []) await this.#read(at, change, index);
    // Store the event id only after applying the event, so that an interrupted event is redelivered.
    this.#lastId = id;
    this.received.push({ event: first ? "reset" : event, index });
  }

  async #readAll(at: AgentServer, index: number): Promise<void> {
    const [zones, nodes, weights] = [
      await this.#get(at, "/api/v1/zone", index),
      await this.#get(at, "/api/v1/registry/node", index),
      await this.#get(at, "/api/v1/zones/weights", index),
    ] as [{ id: number }[], Record<string, unknown>, unknown];
    this.zones.clear();
    for (const zone of zones) this.zones.set(String(zone.id), zone);
    this.nodes.clear();
    for (const [uuid, node] of Object.entries(nodes)) this.nodes.set(uuid, node);
    this.weights = weights;
  }

  async #read(
    at: AgentServer,
    { topic, id }: { readonly topic: string; readonly id: string },
    index: number,
  ): Promise<void> {
    if (topic === "zones") {
      const list = (await this.#get(at, `/api/v1/zone/${id}`, index)) as [unknown] | null;
      if (list === null) this.zones.delete(id);
      else this.zones.set(id, list[0]);
    }
    if (topic === "nodes") {
      const map = (await this.#get(at, `/api/v1/registry/node/${id}`, index)) as Record<
        string,
        unknown
      > | null;
      if (map === null) this.nodes.delete(id);
      else this.nodes.set(id, map[id]);
    }
    if (topic === "weights") this.weights = await this.#get(at, "/api/v1/zones/weights", index);
  }

  /** Returns the response's `data`, or null on 404. Throws on any other error status. */
  async #get(at: AgentServer, path: string, index: number): Promise<unknown> {
    const { statusCode, body } = await at.call("GET", `${path}?min_index=${index}`);
    if (statusCode === 404) return null;
    if (statusCode !== 200) throw new Error(`${path}: ${statusCode}`);
    return (JSON.parse(body) as { readonly data: unknown }).data;
  }
}

/** Yields the Server-Sent Events of a response until it ends. */
async function* events(response: IncomingMessage): AsyncGenerator<SentEvent> {
  let text = "";
  for await (const chunk of response) {
    text += String(chunk);
    for (let end = text.indexOf("\n\n"); end >= 0; end = text.indexOf("\n\n")) {
      const lines = text.slice(0, end).split("\n");
      text = text.slice(end + 2);
      const field = (name: string): string =>
        lines.find((line) => line.startsWith(`${name}: `))?.slice(name.length + 2) ?? "";
      if (field("event") === "") continue;
      const data = JSON.parse(field("data")) as SentEvent["data"];
      yield { event: field("event") as SentEvent["event"], id: field("id"), data };
    }
  }
}
