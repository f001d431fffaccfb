import { quoteName, quoteText } from "#shared/databases/engines/postgres/transfer/statement-tokens.ts";
import type { LoadSession } from "./load-session.ts";

/** Only a role that may create objects in a schema can be given one there. `muster.lent` lists the schemas. */
const LEND_SCHEMAS = `DO $$ DECLARE
  owner text := current_setting('muster.owner');
  lent text := (SELECT string_agg(quote_ident(nspname), ',') FROM pg_namespace
    WHERE pg_has_role(nspowner, 'USAGE') AND nspname !~ '^pg_' AND NOT has_schema_privilege(owner, oid, 'CREATE'));
BEGIN
  PERFORM set_config('muster.lent', coalesce(lent, ''), true);
  IF lent <> '' THEN EXECUTE format('GRANT CREATE ON SCHEMA %s TO %I', lent, owner); END IF;
END $$`;
const RETURN_SCHEMAS = `DO $$ BEGIN IF current_setting('muster.lent') <> '' THEN
  EXECUTE format('REVOKE CREATE ON SCHEMA %s FROM %I', current_setting('muster.lent'), current_setting('muster.owner'));
END IF; END $$`;

/** Creates a dump's roles in the import's transaction, as the application could. */
export class LoadRoles {
  readonly names = new Set<string>();
  readonly #session: LoadSession;
  readonly #inherited = new Set<string>();

  constructor(session: LoadSession) {
    this.#session = session;
  }

  async create(role: string): Promise<void> {
    if (this.names.has(role)) return;
    this.names.add(role);
    const name = quoteText(role);
    await this.#session.run(
      `SELECT pg_catalog.muster_create_role(${name}) WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = ${name}::name)`,
    );
  }

  /** Gives the application's login the role's rights. That fails for a further login. */
  async inherit(role: string): Promise<void> {
    await this.create(role);
    if (this.#inherited.has(role)) return;
    this.#inherited.add(role);
    await this.#session.attempt(`GRANT ${quoteName(role)} TO CURRENT_USER;`);
  }

  /** Runs the statements that make a role an owner. Returns whether all have succeeded. */
  async handOver(role: string, statements: readonly string[]): Promise<boolean> {
    await this.inherit(role);
    const isSchema = (statement: string): boolean => /^ALTER\s+SCHEMA\s/i.test(statement);
    let isComplete = true;
    const runAll = async (some: readonly string[]): Promise<void> => {
      for (const statement of some) if ((await this.#session.attempt(statement)) !== null) isComplete = false;
    };
    await runAll(statements.filter(isSchema));
    await this.#session.run(
      `SELECT pg_catalog.set_config('muster.owner', ${quoteText(role)}, true); ${LEND_SCHEMAS}`,
    );
    await runAll(statements.filter((statement) => !isSchema(statement)));
    await this.#session.run(RETURN_SCHEMAS);
    return isComplete;
  }
}
