import { AGENT_USER } from "#shared/databases/proxy-user-variants.ts";
import type { Client } from "#agent/databases/engines/redis/connection.ts";
import { RedisEngine, redisStateFile } from "#agent/databases/engines/redis/driver.ts";
import { splitPosition } from "#shared/model/replication-positions.ts";
import { POSITION_FILE } from "#agent/databases/engines/redis/replication-position-file.ts";
import { WATCHDOG_RETRY_MS } from "#agent/databases/engines/watchdog/messages.ts";
import { ENGINE_FENCE_MS } from "#shared/lib/limits.ts";
import { LogFile } from "./disk.ts";
import type { EngineModel } from "./engine-model.ts";
import { AGENT_DIR, PORT, TICK_MS, type AgentProcess } from "./machine.ts";
import { AGENT_PASSWORD, RedisConfig } from "./redis-config.ts";
import { AOF_NAME, DUMP_NAME } from "./redis-persistence.ts";
import { RedisProcess } from "./redis-process.ts";

/** The real Redis driver, sending its commands to a model of the server. */
export const REDIS_MODEL: EngineModel = {
  dataFiles: [AOF_NAME, DUMP_NAME, POSITION_FILE],
  start: (machine) => new RedisProcess(machine),
  backUp: ({ engine }) => ({ name: DUMP_NAME, file: new LogFile(engine?.data ?? []) }),

  async driver(agent) {
    const { machine, clock, locate, storage } = agent;
    const redis = () => machine.engine as RedisProcess | null;
    const localState = redisStateFile(`${AGENT_DIR}/redis.json`, storage);
    await localState.change({ password: AGENT_PASSWORD, ownUser: AGENT_USER, isClosed: true });
    const sendPromotion = async (): Promise<void> => {
      const { promotion, replicasNeeded, replicaLag } = await localState.read();
      const running = redis();
      if (running !== null && agent.life.alive)
        running.promotion = promotion && { ...promotion, replicasNeeded, replicaLag };
    };
    const engine = new RedisEngine(
      {
        clock,
        createClient: () => new ModelClient(agent),
        isIdleAfter: async (_endpoint, _info, position) => {
          const { history, offset } = splitPosition(position);
          return redis()?.replication.isIdleAfter(history, offset) ?? false;
        },
        watchdog: {
          send: async ({ untilMs }) => {
            while (machine.isWatchdogDown) {
              if (machine.uptimeMs() >= untilMs - ENGINE_FENCE_MS) throw new Error("no lease watchdog");
              await clock.sleep(WATCHDOG_RETRY_MS);
            }
            agent.life.enter(() => redis()?.setLease(untilMs));
            void sendPromotion();
          },
          isArmed: async (_redis, { untilMs }) => !machine.isWatchdogDown && machine.uptimeMs() < untilMs,
          raiseClientLimit: () => false,
          setFenceCommands: () => {},
          isReady: true,
          release: async () => agent.life.enter(() => redis()?.setLease(Infinity)),
          [Symbol.asyncDispose]: async () => {},
        },
      },
      {
        uuid: machine.name,
        host: machine.name,
        port: PORT,
        access: async () => ({ login: null, tls: null, renamed: new Map() }),
        ownership: { checkSocket: async () => true, checkInfo: async () => {} },
        localState,
        defaults: { appendonly: "yes", "repl-backlog-ttl": "0" },
        managesConfigFile: true,
        locate,
      },
    );
    const clearUpstream = async (): Promise<void> => {
      await agent.writeDelay();
      const config = new RedisConfig(machine.disk);
      config.set(["replicaof", ""]);
      config.rewrite();
    };
    return { engine, clearUpstream };
  },
};

/** A connection from the agent to one Redis process. */
class ModelClient implements Client {
  isOpen = false;
  readonly #agent: AgentProcess;
  readonly #redis: RedisProcess | null;
  #transaction: string[][] | null = null;

  constructor(agent: AgentProcess) {
    this.#agent = agent;
    this.#redis = agent.machine.engine as RedisProcess | null;
  }

  get isReady(): boolean {
    return this.isOpen && this.#redis?.life.alive === true && this.#redis.connections.has(this);
  }

  async connect(): Promise<void> {
    if (this.#redis === null) throw new Error("connect ECONNREFUSED");
    this.#redis.connections.add(this);
    this.isOpen = true;
  }

  /** A frozen Redis still executes the commands that were sent before. */
  destroy(): void {
    this.isOpen = false;
  }

  sendCommand(command: string[]): Promise<unknown> {
    const redis = this.#redis;
    if (redis === null || !this.isReady) return Promise.reject(new Error("The client is closed"));
    const response = this.#agent.call(redis.life, () => this.#execute(redis, command));
    return redis.life.frozen ? Promise.race([response, this.#untilKilled(redis)]) : response;
  }

  /** Rejects if a frozen Redis is killed, which closes its connections. */
  async #untilKilled({ life }: RedisProcess): Promise<never> {
    while (this.isOpen && life.alive && life.frozen) await this.#agent.clock.sleep(TICK_MS);
    if (this.isOpen && !life.alive) throw new Error("Socket closed unexpectedly");
    return new Promise(() => {});
  }

  #execute(redis: RedisProcess, command: string[]): unknown {
    redis.enforceLease();
    if (!redis.connections.has(this)) throw new Error("Socket closed unexpectedly");
    const queued = this.#transaction;
    if (command[0] === "MULTI") return (this.#transaction = []);
    if (queued === null) return redis.execute(command, this);
    if (command[0] !== "EXEC") return queued.push(command);
    this.#transaction = null;
    return queued.map((each) => {
      try {
        return redis.execute(each, this);
      } catch (error) {
        return error;
      }
    });
  }
}
