// Package tutorial follows the first section of docs/failover.md command by command, in the lab that the page builds:
//
//	make soak-tutorial
//
// A line of a console block is a command if it begins with a prompt, and else output that the command
// must print, where … stands for any text. The YAML block stands for the reader's edits of agent.yaml.
package tutorial
