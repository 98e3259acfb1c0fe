// Package purposes checks that an owner who follows the advisor gets what the map is for. A small
// program for each purpose runs on two real agents, once with the advice of suggest and once with
// that of status. It also checks what the code of compiled programs proves, and that suggest prints
// nothing for any program of the project that an agent would hold back:
//
//	make test-guides
package purposes
