import type { Session } from "./session.ts";

// The roles that the application creates for itself. None can log in, because the access rules name each login.
//
// Before version 16, CREATEROLE lets a role grant itself any other, such as `pg_execute_server_program`. So the owner
// has that attribute only from version 16 on. These functions work in all versions.

/**
 * Administers the application's roles, and has the owner as its only member. It is NOINHERIT, so the owner can become
 * such a role, but does not fall under its row-level security policies.
 */
export const ROLE_ADMINISTRATOR = "muster:roles";

const REQUIRE_OWNER = `
  IF NOT pg_has_role(session_user, '${ROLE_ADMINISTRATOR}', 'MEMBER') THEN
    RAISE insufficient_privilege USING MESSAGE = 'permission denied: only the application''s login manages roles';
  END IF;`;

const BODIES = {
  muster_create_role: `BEGIN ${REQUIRE_OWNER}
    IF starts_with($1, 'muster:') THEN
      RAISE reserved_name USING MESSAGE = format('role name "%s" is reserved', $1);
    END IF;
    EXECUTE format('CREATE ROLE %I NOLOGIN ADMIN %I', $1, '${ROLE_ADMINISTRATOR}');
  END`,
  muster_drop_role: `BEGIN ${REQUIRE_OWNER}
    IF NOT EXISTS (
      SELECT FROM pg_auth_members
      WHERE pg_get_userbyid(roleid) = $1 AND pg_get_userbyid(member) = '${ROLE_ADMINISTRATOR}' AND admin_option
    ) THEN
      RAISE insufficient_privilege USING MESSAGE = format('permission denied: muster_create_role has created no role "%s"', $1);
    END IF;
    EXECUTE format('DROP ROLE %I', $1);
  END`,
};

/** The functions are in `pg_catalog`, which is on every search path and in no dump. */
export async function createRoleFunctions(session: Session): Promise<void> {
  const statements = Object.entries(BODIES).map(
    ([name, body]) => `CREATE OR REPLACE FUNCTION pg_catalog.${name}(name) RETURNS void
      LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $body$${body}$body$`,
  );
  await session.query(statements.join(";"));
}
