// Package openapi generates api/openapi.json from the routes of api.Server and the Go types of their
// answers, and checks the answers of running members against that file:
//
//	make test-openapi
//	go -C test/openapi test -update    # writes the file
//
// operations.go says in words what the server cannot: the purpose and the parameters of each route.
package openapi
