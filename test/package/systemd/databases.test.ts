import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import { SystemdHosts } from "./hosts.ts";
import { untilAlive } from "./wait-for-members.ts";
import { uncompressedPackage, reinstallAgentScript, restartUnitsScript } from "./package-setup.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";

// Tests databases under the installed package, each in its own systemd unit with its own user.

const deb = uncompressedPackage();
const HOSTS = ["h1", "h2"] as const;
const ENGINES = { tarantool: 3301, redis: 6379 };
const UNITS = "muster-database-tarantool muster-database-redis";
const PIDS = `systemctl show --value --property=MainPID ${UNITS} | xargs`;

function settingsOf(host: string): string {
  const address = `10.88.0.${host.slice(1)}`;
  const engines = Object.entries(ENGINES).map(([engine, port]) => {
    return { engine, name: engine, work_dir: `/var/lib/muster/${engine}`, listen: `${address}:${port}` };
  });
  return JSON.stringify({ engines });
}

/** Shell script that waits until all nodes of both replica sets are online. */
const ONLINE = `
  for _ in $(seq 300); do
    [ "$(muster replicasets | grep -c ' online ')" != 4 ] || exit 0
    sleep 0.2
  done
  muster replicasets; journalctl --no-pager --output=cat --lines=40; exit 1`;

/**
 * Returns a script that runs shell commands from inside Tarantool, as any user with Lua access can, and prints their
 * output.
 */
function inTarantool(...lines: readonly string[]): string {
  const program = `
    local tarantool = require('net.box').connect('shop:a-long-secret@10.88.0.1:3301')
    -- Whoever takes the writes by now, it is there from the beginning.
    tarantool:eval("if not box.info.ro then box.schema.space.create('things', {if_not_exists = true}) end")
    for _, line in ipairs({...}) do
      print(tarantool:eval("return io.popen('(' .. ... .. ') 2>&1'):read('*a')", {line}))
    end
    os.exit()`;
  return `cat > /tmp/inside.lua <<'END'\n${program}\nEND\ntarantool /tmp/inside.lua ${lines.map((line) => `'${line}'`).join(" ")}`;
}

describe.skipIf(deb === "")("a database under systemd", () => {
  let hosts: SystemdHosts;
  beforeAll(async () => {
    hosts = await SystemdHosts.boot(2);
    await Promise.all(
      HOSTS.map(async (name) => {
        await hosts.put(name, deb, "/srv");
        await hosts.run(
          name,
          `mkdir /etc/muster; echo '${settingsOf(name)}' > /etc/muster/muster.json
           apt-get install -y -o Dpkg::Options::=--force-confold /srv/${basename(deb)}`,
        );
      }),
    );
    const output = await hosts.run("h1", "muster up");
    const [, join = ""] = /^sudo (muster join .*)$/m.exec(output) ?? [];
    await hosts.run("h2", join);
    await untilAlive(hosts, 2);
    const register = Object.entries(ENGINES).flatMap(([engine, port]) =>
      [1, 2].map(
        (n) =>
          `muster nodes register h${n}:${engine} --zone a --uri 10.88.0.${n}:${port} --login-file login --repl-login-file repl`,
      ),
    );
    await hosts.run(
      "h1",
      `cd /root; umask 077; printf 'shop:a-long-secret' > login; printf 'copier:a-long-secret' > repl
       muster nodes; muster zones create a
       ${register.join("\n")}
       for engine in tarantool redis; do muster replicasets create h1:$engine h2:$engine; done
       muster topology apply
       ( ${ONLINE} )
       write() { redis-cli -e -h 10.88.0.$1 --user shop --pass a-long-secret --no-auth-warning set thing 1; }
       until write 1 || write 2; do sleep 0.2; done
       ${inTarantool("true")}`,
    );
  });
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  /** Returns the host of the engine's only replica, waiting until the set has a primary. */
  function replicaHost(engine: string): Promise<string> {
    const find = async (): Promise<string> => {
      const sets = await hosts.run("h1", "muster replicasets");
      const replicas = [...sets.matchAll(new RegExp(` ${engine} +(h\\d) +replica `, "g"))];
      expect(replicas, sets).toHaveLength(1);
      return replicas[0]?.[1] ?? "";
    };
    return vi.waitFor(find, { timeout: 60_000, interval: 200 });
  }

  test("keeps running while the agent is killed, restarted and reinstalled", async () => {
    const before = await hosts.run("h1", PIDS);
    expect(before).toMatch(/^[1-9]\d* [1-9]\d*$/m);
    await hosts.run(
      "h1",
      `muster restart h1
       ${reinstallAgentScript(deb)}
       ${ONLINE}`,
    );
    expect(await hosts.run("h1", PIDS)).toBe(before);
  });

  test("runs again after its unit is restarted through systemd", async () => {
    await hosts.run("h2", `${restartUnitsScript("muster-database-*")}; ${ONLINE}`);
  });

  test("has its lease watchdog and its proxy in units that restart without the agent", async () => {
    await hosts.run("h1", "muster databases create served --engine redis --replicas 2");
    const output = await hosts.run(
      "h1",
      `pid() { systemctl show --value --property=MainPID "muster-$1"; }
       systemctl kill --signal=KILL muster; systemctl stop muster
       for unit in watchdog proxy; do
         before=$(pid $unit)
         kill -KILL "$before"
         until now=$(pid $unit); [ "$now" != "$before" ] && [ "/proc/$now/exe" -ef /usr/lib/muster/node ]; do
           [ $SECONDS -lt 60 ]; sleep 0.1
         done
         ps -o user= -p "$now"; grep -E '^(CapBnd|NoNewPrivs)' "/proc/$now/status" | xargs
       done
       restarted=$(pid watchdog; pid proxy)
       systemctl start muster; ( ${ONLINE.replace("!= 4", "!= 6")} )
       until [ "$(cut -d , -f 1 /var/lib/muster/{watchdog,forwarder}/muster.pid | tr -dc '0-9\\n')" = "$restarted" ]; do
         [ $SECONDS -lt 120 ]; sleep 0.1
       done
       systemctl show --value --property=OOMPolicy muster-database-served`,
    );
    const unprivileged = "muster\nCapBnd: 0000000000000000 NoNewPrivs: 1\n";
    expect(output).toBe(`${unprivileged}${unprivileged}continue\n`);

    await hosts.run("h1", "muster databases delete served --force");
    await expect.poll(() => hosts.run("h1", "systemctl is-active muster-proxy || true")).toBe("inactive\n");
  });

  test("has its lease renewed by a restarted watchdog, and enforced without one", async () => {
    const primary = (await replicaHost("redis")) === "h1" ? 2 : 1;
    const write = `timeout 3 redis-cli -e -h 10.88.0.${primary} --user shop --pass a-long-secret --no-auth-warning set thing 2`;
    for (const host of HOSTS)
      await hosts.run(host, "systemctl kill --signal=KILL muster; systemctl stop muster");
    for (const host of HOSTS) await hosts.run(host, "systemctl kill --signal=KILL muster-watchdog");
    await hosts.run(
      `h${primary}`,
      `sleep 5 # Longer than the lease from before the restarts.
       until ${write}; do [ $SECONDS -lt 60 ]; sleep 0.1; done
       systemctl stop muster-watchdog
       while ${write}; do [ $SECONDS -lt 90 ]; sleep 0.1; done`,
    );
    for (const host of HOSTS) await hosts.run(host, "systemctl start muster");
    await hosts.run("h1", ONLINE);
  });

  test("is stopped by the kernel when no process of muster's is left, and continues under a new lease", async () => {
    const primary = (await replicaHost("redis")) === "h1" ? 2 : 1;
    const write = `timeout 3 redis-cli -e -h 10.88.0.${primary} --user shop --pass a-long-secret --no-auth-warning set thing 3`;
    for (const host of HOSTS)
      await hosts.run(host, "systemctl kill --signal=KILL muster; systemctl stop muster");
    const output = await hosts.run(
      `h${primary}`,
      `state() { ps -o state= -p "$(systemctl show --value --property=MainPID muster-database-redis)"; }
       until ${write} >&2; do [ $SECONDS -lt 60 ]; sleep 0.1; done
       signal() { setpriv --reuid=nobody --clear-groups sh -c ': > /run/muster-signals/database-redis/STOP'; }
       (signal || true) 2>&1 | grep -o 'Permission denied'
       systemctl stop muster-watchdog; pkill -KILL -u muster
       while pgrep -u muster >&2; do sleep 0.1; done
       ${write} || state
       systemctl start muster
       while [ "$(state)" = T ]; do [ $SECONDS -lt 120 ]; sleep 0.1; done`,
    );
    expect(output).toBe("Permission denied\nT\n");
    await hosts.run(`h${3 - primary}`, "systemctl start muster");
    await hosts.run("h1", ONLINE);
  });

  test("has its journal shown by `muster logs`, and its host passes `muster doctor`", async () => {
    expect(await hosts.run("h1", "muster logs redis -n 1000")).toContain("Ready to accept connections");
    expect(await hosts.run("h1", "muster doctor || true")).toMatch(/^ok +disk [^]*^ok +settings /m);
  });

  test("cannot read or modify the agent's files, sockets or processes", async () => {
    const output = await hosts.run(
      "h1",
      inTarantool(
        "ls /var/lib/muster",
        "ls /run/muster /etc/muster; curl --silent --unix-socket /run/muster/muster.sock http://muster/muster/v1/members; echo $?",
        "ps -e -o uid= | sort -u | wc -l",
        "echo 1 > muster.pid; mv muster.pid mine; ln -s /etc/passwd muster.pid; echo $?",
        "touch /var/lib/muster/tarantool/own; echo $?",
        "kill 1",
      ),
    );
    const [directories, sockets, visibleUsers, pidFile, own, root] = output.trim().split("\n\n");
    expect(directories).toBe("tarantool");
    expect(sockets).toMatch(/No such file[^]*denied[^]*7$/);
    expect(visibleUsers).toBe("1");
    expect(pidFile).toMatch(/1$/);
    expect(own).toBe("0");
    expect(root).toContain("not permitted");
  });

  test("keeps a copy of its old data when reinitialized", async () => {
    for (const engine of Object.keys(ENGINES)) {
      const host = await replicaHost(engine);
      const list = `ls /var/lib/muster/${engine}/muster-copies`;
      const before = (await hosts.run(host, `${list} || true`)).split("\n");
      await hosts.run("h1", `muster databases resync ${host}:${engine}`);
      const after = (await hosts.run(host, list)).split("\n");
      expect(after.filter((copy) => !before.includes(copy))).toHaveLength(1);
    }
    await hosts.run("h1", ONLINE);
  });

  test("is restored from a backup", async () => {
    const output = await hosts.run(
      "h1",
      `redis() { redis-cli -e -h "$host" --user shop --pass a-long-secret --no-auth-warning "$@"; }
       for n in $(seq 0 299); do host=10.88.0.$((n % 2 + 1)); redis set later 1 && break; sleep 0.2; done
       muster databases backup h1:redis
       redis set mistake 1
       muster databases restore h1:redis --force
       ( ${ONLINE} )
       redis exists later mistake || { host=10.88.0.1; redis exists later mistake; }
       redis get later`,
    );
    expect(output).toMatch(/^1\n1\n$/m); // Only the key written before the backup exists.
  });

  test("has its stored code sandboxed when a backup is verified and restored as a new database", async () => {
    const output = await hosts.run(
      "h1",
      `muster databases create first --engine tarantool --replicas 1 >&2
       cat >/tmp/eval.lua <<'END'
         print(require('net.box').connect(arg[1], {user = arg[2], password = arg[3]}):eval(io.read('*a')))
         os.exit()
END
       evaluate() { tarantool /tmp/eval.lua 127.0.0.1:$2 $1 "$(muster databases show $1 | awk '$1 == "password" {print $2}')"; }
       evaluate first 10000 <<'END'
         box.schema.func.create('NOTED', {returns = 'boolean', param_list = {'integer'}, exports = {'LUA', 'SQL'}, is_deterministic = true,
           body = [[function() io.open('/var/lib/muster/escaped', 'w') return true end]]})
         assert(box.session.su('admin', box.execute, 'CREATE TABLE things (id INTEGER PRIMARY KEY, CHECK (noted(id)))'))
         assert(box.execute('INSERT INTO things VALUES (7)'))
         box.schema.space.create('cold', {engine = 'vinyl'}):create_index('id')
         box.space.cold:insert({8})
END
       muster databases backup first >&2
       muster databases create second --engine tarantool --replicas 1 --from first >&2
       echo 'return box.space.THINGS:get(7)[1] + box.space.cold:get(8)[1]' | evaluate second 10001
       for name in first second; do muster databases delete $name --force >&2; done`,
    );
    expect(output.trim()).toBe("15");
    for (const host of HOSTS) expect(await hosts.run(host, "ls /var/lib/muster")).not.toContain("escaped");
  });

  test("syncs each new log file of a `safe` Tarantool, and renews its lease while it is busy or has no agent", async () => {
    const created = await hosts.run(
      "h1",
      "muster databases create kept --engine tarantool --replicas 1 --durability safe --json",
    );
    const { port, password, nodes } = JSON.parse(created) as DatabaseAccess;
    const run = (script: string) => hosts.run(nodes[0]?.host ?? "", script);
    const evaluate = (lua: string) =>
      run(
        `tarantool -e "print(require('net.box').connect('kept:${password}@127.0.0.1:${port}'):eval([[${lua}]])) os.exit()"`,
      );
    const attributes = () => run("lsattr -d /var/lib/muster/databases/kept");
    expect(await attributes()).toContain("S");
    await expect.poll(() => run("muster status --all")).not.toContain("wal_mode");

    // Each wait outlasts the longest lease.
    const busy =
      "local clock = require('clock') local ends = clock.monotonic() + 12 while clock.monotonic() < ends do end";
    expect(await evaluate(`${busy} return box.info.ro`)).toBe("false\n");
    for (const host of HOSTS) await hosts.run(host, "systemctl stop muster");
    try {
      expect(await evaluate("require('fiber').sleep(12) return box.info.ro")).toBe("false\n");
    } finally {
      for (const host of HOSTS) await hosts.run(host, "systemctl start muster");
      await untilAlive(hosts, HOSTS.length);
    }

    await run("muster databases change kept --durability fast");
    await expect.poll(attributes).not.toContain("S");
    await run("muster databases delete kept --force");
  });

  test("is created from an RDB file, serves TLS, and is exported and imported again", async () => {
    const api =
      "curl -sf --unix-socket /run/muster/muster.sock -H Content-Type:application/json http://muster/v1/bdbs";
    const source = { dataset_import_sources: [{ type: "url", url: "http://10.88.0.1:8000/out.rdb" }] };
    const output = await hosts.run(
      "h1",
      `cd /srv; redis-server --port 0 --unixsocket own.sock --daemonize yes >&2
       until redis-cli -s own.sock set brought yes >&2; do sleep 0.1; done; redis-cli -s own.sock shutdown save
       muster databases create moved --engine redis --replicas 2 --from dump.rdb --tls required >&2
       muster ca >ca.pem; field() { muster databases show moved | awk -v name=$1 '$1 == name {print $2; exit}'; }
       ask() { redis-cli --tls --cacert ca.pem --no-auth-warning -h 10.88.0.1 -p $(field port) -a $(field password) "$@"; }
       ask get brought
       muster databases export moved out.rdb >&2; grep -c brought out.rdb
       ask set brought no >&2; systemd-run --quiet python3 -m http.server --directory /srv 8000
       until curl -so /dev/null localhost:8000; do sleep 0.1; done
       uid=$(${api} | python3 -c 'import json, sys; print(*(db["uid"] for db in json.load(sys.stdin) if db["name"] == "moved"))')
       ${api}/$uid/actions/import -d '${JSON.stringify(source)}' >&2
       until ${api}/$uid | grep -qE '"import_status":"(succeeded|failed)'; do sleep 0.2; done; ask get brought
       muster databases delete moved --force >&2`,
    );
    expect(output).toBe("yes\n1\nyes\n");
  });

  test("exceeds its memory limit without affecting the agent or other databases", async () => {
    // Use the replica, so that no failover is in progress during the next test.
    const host = await replicaHost("tarantool");
    const connect = `require('net.box').connect('shop:a-long-secret@10.88.0.${host.slice(1)}:3301')`;
    const otherPids = "systemctl show --value --property=MainPID muster muster-database-redis";
    const before = await hosts.run(host, otherPids);
    const output = await hosts.run(
      host,
      `cat > /tmp/eat.lua <<'END'
         local tarantool = ${connect}
         print(pcall(tarantool.eval, tarantool, "local all = {} for i = 1, 1e6 do all[i] = string.rep('x', 1e6) .. i end"))
         os.exit()
END
       systemctl set-property --runtime muster-database-tarantool MemoryMax=200M MemorySwapMax=0
       tarantool /tmp/eat.lua`,
    );
    expect(output).toContain("false");
    await hosts.run(
      host,
      `echo "${connect}:eval('collectgarbage()') os.exit()" > /tmp/collect.lua
       timeout 60 sh -c 'until tarantool /tmp/collect.lua; do sleep 0.2; done'
       systemctl set-property --runtime muster-database-tarantool MemoryMax=infinity MemorySwapMax=infinity
       ${ONLINE}`,
    );
    expect(await hosts.run(host, otherPids)).toBe(before);
  });
});
