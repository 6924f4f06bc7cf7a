// Requests to our own server, each relative to the page: a proxy may serve it below any path.

/** An answer that is no success. The page shows its own text for the codes that it knows. */
export class RequestError extends Error {
  /**
   * @param {string} code of S3 or of the console, or `NoConnection`, `Proxy` for what did not come from the server
   * @param {string} message
   * @param {{status?: number, requestId?: string, retryAfter?: number}} [more]
   */
  constructor(code, message, { status = 0, requestId = "" } = {}) {
    super(message);
    this.code = code;
    this.status = status;
    this.requestId = requestId;
    this.needs = "";
  }

  /** Whether the same request may work later, without anybody's doing. */
  get isPassing() {
    return this.status === 0 || this.status === 429 || this.status >= 500 || this.code === "RequestTimeout";
  }
}

/**
 * Return whether the server rejected this one request, so that others of the same operation can still succeed.
 *
 * @param {unknown} error
 */
export const isDenial = (error) => error instanceof RequestError && !error.isPassing && error.code !== "SessionEnded";

/**
 * Return whether Object Lock caused an error. S3 uses the same code as for a missing permission.
 *
 * @param {unknown} error
 */
export const isLocked = (error) =>
  error instanceof RequestError && error.code === "AccessDenied" && /object lock/i.test(error.message);

/**
 * Record the permissions that a request needs in its error, because S3's denial does not name them.
 *
 * @param {RequestError} error
 * @param {string} [needs]
 */
export const withNeeds = (error, needs = "") => Object.assign(error, { needs });

/**
 * @typedef {object} Asked
 * @property {string} method
 * @property {string} path relative to the page, encoded
 * @property {Record<string, string>} [headers]
 * @property {Blob | string | null} [body]
 * @property {string} [needs] the permissions to name if the request is denied
 * @property {boolean} [isBinary] the low byte of each character of `responseText` is then one byte of the response
 * @property {AbortSignal} [signal]
 * @property {(sent: number) => void} [onProgress] called with the bytes of the body that are on their way
 */

/** @type {Set<() => void>} */
const endListeners = new Set();

/**
 * Be told when the server says that the session is over.
 *
 * @param {() => void} listener
 */
export const onSessionEnd = (listener) => void endListeners.add(listener);

/**
 * Send a request and return the finished XMLHttpRequest, which reads XML where Trusted Types forbid a parser, and tells of
 * progress.
 *
 * @param {Asked} asked
 * @returns {Promise<XMLHttpRequest>}
 */
export function send({ method, path, headers = {}, body = null, needs, isBinary, signal, onProgress }) {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    const stop = () => request.abort();
    request.open(method, path);
    request.setRequestHeader("X-Objstore-Console", "1");
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
    // The response has the object's own Cache-Control, which would let a browser answer from its cache.
    if (method === "HEAD") request.setRequestHeader("Cache-Control", "no-cache");
    if (isBinary) request.overrideMimeType("text/plain; charset=x-user-defined");
    if (onProgress) request.upload.onprogress = (event) => onProgress(event.loaded);
    // Copy and Complete may find out late that they fail, behind a status of 200 (S3 has it so).
    const isGood = () => request.status < 400 && xmlRoot(request)?.localName !== "Error";
    request.onload = () => (isGood() ? resolve(request) : reject(withNeeds(errorOf(request), needs)));
    request.onerror = () => reject(new RequestError("NoConnection", "no response from the server"));
    request.onabort = () => reject(new DOMException("aborted", "AbortError"));
    request.onloadend = () => signal?.removeEventListener("abort", stop);
    if (signal?.aborted) return reject(new DOMException("aborted", "AbortError"));
    signal?.addEventListener("abort", stop);
    request.send(body);
  });
}

/**
 * Ask for JSON, or tell the server something in JSON.
 *
 * @param {string} method
 * @param {string} path
 * @param {unknown} [content]
 * @param {AbortSignal} [signal]
 * @returns {Promise<unknown>}
 */
export async function ask(method, path, content, signal) {
  const body = content === undefined ? null : JSON.stringify(content);
  /** @type {Record<string, string>} */
  const headers = body === null ? {} : { "Content-Type": "application/json" };
  const answer = await send({ method, path, headers, body, signal });
  return answer.responseText ? JSON.parse(answer.responseText) : undefined;
}

/** @param {XMLHttpRequest} request */
function errorOf(request) {
  const more = { status: request.status, requestId: request.getResponseHeader("x-amz-request-id") ?? "" };
  const found = fromXml(request) ?? fromJson(request);
  // A response to HEAD has no body. The console names the code in a header, and S3 sends only its request ID.
  const fallback = more.requestId ? `Status${request.status}` : "Proxy";
  const code = found?.code ?? request.getResponseHeader("x-objstore-error") ?? fallback;
  const error = new RequestError(code, found?.message ?? "", { ...more, requestId: found?.requestId || more.requestId });
  if (code === "SessionEnded") for (const listener of endListeners) listener();
  return error;
}

/**
 * Return the root of an answer in XML. Others are not to be asked for it: browsers make a page about the error of them.
 *
 * @param {XMLHttpRequest} request
 */
const xmlRoot = (request) =>
  request.responseText && request.getResponseHeader("content-type")?.startsWith("application/xml")
    ? request.responseXML?.documentElement
    : undefined;

/** @param {XMLHttpRequest} request */
function fromXml(request) {
  const root = xmlRoot(request);
  if (root?.localName !== "Error") return undefined;
  const read = (/** @type {string} */ name) => root.getElementsByTagName(name)[0]?.textContent ?? "";
  // S3's message for an invalid policy is fixed; `Detail` names the line or the element.
  const message = read("Detail") ? `${read("Message")} (${read("Detail")})` : read("Message");
  return { code: read("Code"), message, requestId: read("RequestId") };
}

/** @param {XMLHttpRequest} request */
function fromJson(request) {
  if (!request.getResponseHeader("content-type")?.startsWith("application/json")) return undefined;
  try {
    const { code, message, request_id: requestId } = JSON.parse(request.responseText);
    return { code, message, requestId };
  } catch {
    return undefined;
  }
}
