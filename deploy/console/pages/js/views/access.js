// Users, ACLs and quotas. Each list has its own request, because a user may be allowed to see only some of them.

import { h } from "../core/dom.js";
import { byteRate, UNKNOWN, words } from "../core/format.js";
import { Poll, SELDOM_MS } from "../core/poll.js";
import { actionButton } from "../parts/actions.js";
import { badge, card, heading, loaded, stateBadge } from "../parts/blocks.js";
import { Table } from "../parts/table.js";

/** @import { Acl, Quota, UserList } from "../../../types/api-records.js" */

/** @param {AbortSignal} signal */
export function accessPage(signal) {
  const options = { everyMs: SELDOM_MS };
  const polls = { users: new Poll("users", signal, options), acls: new Poll("acls", signal, options), quotas: new Poll("quotas", signal, options) };
  const tables = { users: usersTable(), acls: aclsTable(), quotas: quotasTable() };
  return () => [
    heading("Access"),
    card("Users", { actions: actionButton("user.set") }, loaded(polls.users, ({ users }) => tables.users.view(users))),
    card("ACLs", { actions: actionButton("acl.add") }, loaded(polls.acls, ({ acls }) => tables.acls.view(acls))),
    card("Quotas", { actions: actionButton("quota.set") }, loaded(polls.quotas, ({ quotas }) => tables.quotas.view(quotas))),
  ];
}

/** @returns {Table<UserList["users"][number]>} */
function usersTable() {
  return new Table({
    label: "Users", key: ({ name }) => name, empty: "The cluster stores no users.", sortBy: "Name", search: ({ name }) => name,
    columns: [
      { title: "Name", value: ({ name }) => name },
      { title: "Mechanisms", minor: true, cell: ({ mechanisms }) => h("span.muted", null, mechanisms.join(", ")) },
      {
        title: "Actions", untitled: true,
        cell: ({ name }) => [
          actionButton("user.set", { fixed: { user: name }, text: "Change password", of: `of ${name}` }),
          actionButton("user.remove", { fixed: { user: name }, text: "Remove", of: `user ${name}`, look: "danger" }),
        ],
      },
    ],
  });
}

/** @returns {Table<Acl>} */
function aclsTable() {
  const text = (/** @type {Acl} */ acl) => `${acl.principal} ${acl.effect} ${acl.operation} ${acl.resource} ${acl.name}`;
  return new Table({
    label: "ACLs", key: (acl) => JSON.stringify(acl), empty: "There are no ACLs.", sortBy: "Principal", search: text,
    columns: [
      { title: "Principal", value: ({ principal }) => principal },
      { title: "Effect", value: ({ effect }) => effect, cell: ({ effect }) => stateBadge(effect) },
      { title: "Operation", value: ({ operation }) => operation },
      { title: "Resource", value: ({ resource }) => words(resource) },
      { title: "Name", value: ({ name }) => name, cell: ({ name, pattern }) => h("span.row", null, h("span.name", null, name), pattern === "prefixed" && badge("neutral", "prefix")) },
      { title: "Host", minor: true, value: ({ host }) => host },
      { title: "Actions", untitled: true, cell: (acl) => actionButton("acl.remove", { fixed: { ...acl }, text: "Remove", of: `ACL ${text(acl)}`, look: "danger" }) },
    ],
  });
}

/** @returns {Table<Quota>} */
function quotasTable() {
  const shown = (/** @type {string | null} */ name) => (name ? name : h("span.faint", null, name === null ? UNKNOWN : "all others"));
  const field = (/** @type {string | null} */ name) => (name === "" ? "*" : (name ?? ""));
  const identity = (/** @type {Quota} */ { user, client_id: client, address, quota }) => ({ user: field(user), client_id: field(client), address: field(address), quota });
  const text = (/** @type {Quota} */ quota) => Object.values(identity(quota)).filter(Boolean).join(" ");
  return new Table({
    label: "Quotas", key: (quota) => JSON.stringify(identity(quota)), empty: "There are no quotas.", sortBy: "User", search: text,
    columns: [
      { title: "User", value: ({ user }) => user, cell: ({ user }) => shown(user) },
      { title: "Client id", value: (quota) => quota.client_id, cell: (quota) => shown(quota.client_id) },
      { title: "Address", value: ({ address }) => address, cell: ({ address }) => shown(address) },
      { title: "Quota", value: ({ quota }) => quota },
      { title: "Value", number: true, value: ({ value }) => value, cell: ({ quota, value }) => (quota.includes("byte") ? byteRate(value) : value) },
      {
        title: "Actions", untitled: true,
        cell: (quota) => [
          actionButton("quota.set", { fixed: identity(quota), initial: { value: String(quota.value) }, text: "Change", of: `quota ${text(quota)}` }),
          actionButton("quota.remove", { fixed: identity(quota), text: "Remove", of: `quota ${text(quota)}`, look: "danger" }),
        ],
      },
    ],
  });
}
