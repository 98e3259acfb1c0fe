// Package option owns the options of one map: their types, their text form and their validation.
//
// MapConfig and MapOptions are what the user writes. Package node releases both as aliases, so they
// must gain no exported method or field by accident: what only the product needs is a function here.
//
// The package opens no kernel map and no socket. It reads only the object file that the option
// Types names, in FileTypes.
//
// Start at the table in table.go. One row gives an option its name, help, example and check, on the
// command line and in the configuration file.
package option
