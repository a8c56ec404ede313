// A Node server. It has a few items, and serves the repositories in its folder with git's own CGI program.
const { spawn } = require("node:child_process");

const server = require("node:http").createServer((request, reply) => {
  const url = new URL(request.url, "http://any");
  if (url.pathname.includes(".git/")) return git(url, request, reply);
  reply.setHeader("Content-Type", "application/json");
  request.resume().on("end", () => reply.end(JSON.stringify({ path: url.pathname, at: Date.now() })));
});

function git(url, request, reply) {
  const env = {
    PATH: process.env.PATH,
    GIT_PROJECT_ROOT: process.cwd(),
    GIT_HTTP_EXPORT_ALL: "1",
    REMOTE_USER: "test",
    REQUEST_METHOD: request.method,
    PATH_INFO: url.pathname,
    QUERY_STRING: url.search.slice(1),
    CONTENT_TYPE: request.headers["content-type"] ?? "",
    HTTP_CONTENT_ENCODING: request.headers["content-encoding"] ?? "",
    GIT_PROTOCOL: request.headers["git-protocol"] ?? "",
  };
  const backend = spawn("git", ["http-backend"], { env });
  request.pipe(backend.stdin).on("error", () => {});
  let head = Buffer.alloc(0);
  backend.stdout.on("data", function readHead(data) {
    head = Buffer.concat([head, data]);
    const end = head.indexOf("\r\n\r\n");
    if (end < 0) return;
    for (const [name, value] of head.toString("latin1", 0, end).split("\r\n").map((line) => line.split(": "))) {
      if (name === "Status") reply.statusCode = parseInt(value);
      else reply.setHeader(name, value);
    }
    reply.write(head.subarray(end + 4));
    backend.stdout.off("data", readHead).pipe(reply);
  });
}

server.listen(process.env.PORT, "127.0.0.1");
