// Package api is what an operator can ask a running agent, and how.
//
// It owns the HTTP server, the JSON types of its answers, /metrics, the page for people
// and the client that the commands of mapgossip use. It decides nothing about
// replication: it asks a node.Node.
//
// To ask an agent from a program, use Client. To answer for an embedded Node, use Serve.
// To change the server, start in server.go:
// Server.handler maps every path to the method that answers it. Those methods are in
// handlers.go, the JSON types in answer.go.
//
// Paths, JSON names and metric names are a contract; testdata/names.txt lists them.
//
// HAZARD: without Config.Operators, anyone who can connect reads the maps, and every user of
// this host can give commands other than changes of keys. The server identifies a caller by the
// owner of its socket, so a proxy on the agent's host lends its user to all its clients.
//
// HAZARD: a stream (entries, differences, changes) that fails half way ends with an object
// that has an error, and the connection is cut. A reader must look for one of the two.
//
// HAZARD: Listen removes a unix socket on which no process answers, as an agent that was
// killed leaves it. The kernel still accepts connections for an agent that is stopped
// (SIGSTOP), so its socket stays.
package api
