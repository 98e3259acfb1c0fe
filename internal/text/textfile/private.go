package textfile

import (
	"os"
	"syscall"
)

const ofOthers = 0o007

// MakePrivate leaves only its owner access to a regular file. A file that has content, and to which
// other users have no access, keeps the rights of its group, because somebody has chosen these.
func MakePrivate(file *os.File) error {
	stat, err := file.Stat()
	if err != nil {
		return err
	}
	isPrivate := stat.Size() > 0 && stat.Mode()&ofOthers == 0
	ofOwner := stat.Mode().Perm() & 0o700
	if !stat.Mode().IsRegular() || isPrivate || stat.Mode().Perm() == ofOwner {
		return nil
	}
	return file.Chmod(ofOwner)
}

// ProtectLog is MakePrivate, but a group other than the primary group of this process keeps its
// rights, because somebody has chosen that group, such as for a collector of logs.
func ProtectLog(file *os.File) error {
	stat, err := file.Stat()
	if err != nil {
		return err
	}
	if int(stat.Sys().(*syscall.Stat_t).Gid) == os.Getegid() {
		return MakePrivate(file)
	}
	if !stat.Mode().IsRegular() || stat.Mode()&ofOthers == 0 {
		return nil
	}
	return file.Chmod(stat.Mode().Perm() &^ ofOthers)
}
