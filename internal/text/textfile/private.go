package textfile

import "os"

// MakePrivate leaves only its owner access to a regular file. A file that has content, and to which
// other users have no access, keeps the rights of its group, because somebody has chosen these.
func MakePrivate(file *os.File) error {
	const ofOthers = 0o007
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
