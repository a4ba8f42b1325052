// Addresses of pages. They are in the fragment, so the server has one document, and no name is changed on its way through a proxy.

/** @typedef {{path: string[], query: URLSearchParams}} Route */

/**
 * The address of a page. It always begins with `#/`, whatever the names contain.
 * @param {string[]} path
 * @param {Record<string, string | number | null | undefined>} [query]
 */
export function href(path, query = {}) {
  return `#/${path.map(encodeURIComponent).join("/")}${queryString(query)}`;
}

/** The query with its question mark, without the entries that have no value. @param {Record<string, string | number | boolean | null | undefined>} query */
export function queryString(query) {
  const entries = Object.entries(query).filter(([, value]) => value !== null && value !== undefined);
  return entries.length === 0 ? "" : `?${new URLSearchParams(entries.map(([name, value]) => [name, String(value)])).toString()}`;
}

/** @returns {Route} */
export function currentRoute() {
  const [path = "", ...query] = location.hash.replace(/^#\/?/, "").split("?");
  return { path: path === "" ? [] : path.split("/").map(decode), query: new URLSearchParams(query.join("?")) };
}

/** A part that is not properly encoded was typed by hand, and means what it says. @param {string} part */
function decode(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/**
 * Keeps a page's choices in its address, so that it can be reloaded and passed on. It adds nothing to the history.
 * @param {Record<string, string | number | null | undefined>} query
 */
export function remember(query) {
  history.replaceState(null, "", href(currentRoute().path, query));
}
