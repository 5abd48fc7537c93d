"""The words in which the metadata server refused changes up to version 0.6.0. Only replays use them."""

OLD_REFUSALS = {
    "the file system was restored or replaced after this file was looked up; open the file again": (
        "the file system was restored or replaced since the file was found; open it again"
    ),
    "invalid request to append: it must refer to an existing file, and to the uploaded data that is to be appended": (
        "an append needs a put, and a file that exists"
    ),
    "cannot create a file with the id {}: the id is already in use, or was not reserved at the metadata server "
    "first": "{} is no reserved id",
    "{} is not a regular file": "{} is no regular file",
    "the requested version of file {} no longer exists": "the file {} has no such version any more",
    "{} already exists": "there is a {} already",
    "the attributes are too large: {} bytes, but the limit is {}": "attributes of {} bytes; a file has at most {}",
    "{} has version {}, but version {} was expected": "{} is version {}; {} was expected",
    "the same file is listed twice in `parts`. To use its content twice, copy the file, and list the "
    "copy as the second part": ("a file is named twice among the parts; copy it first"),
    "a file that was made by `compose` cannot be used as a part; make a copy of it first": (
        "a part is composed itself; copy it first"
    ),
    "the combined file would have {} chunks, but the limit is {}": "the parts have {} chunks; a file has at most {}",
    "the combined file would be too fragmented or too large. A file can have at most {} separately "
    "stored ranges, and at most {} bytes": "the parts have more than {} ranges, or {} bytes",
    "{} is not a folder; only folders have snapshots, so copy the file instead": (
        "{} is not a folder; a snapshot is of a folder, and a copy keeps a file"
    ),
    "cannot take a snapshot of {}; choose a folder outside of {}": (
        "{} is in {}, and never changes; name a folder outside of it"
    ),
    "the snapshot {} already exists; choose another name, or remove that snapshot": (
        "there is a snapshot {} already; choose another name, or remove that snapshot"
    ),
    "snapshots are stored in {}, but an ordinary file or folder already has that name; rename or remove it": (
        "snapshots need the name {}, which is taken; rename or remove it first"
    ),
    "version {} of the file no longer exists": "version {} of a file is gone",
    "too many locks: a file can have at most {}": "a file has at most {} locks",
    "too many locked files: a mount can lock at most {}": "a mount has locks on at most {} files",
    "the requested files have more than {} chunks in total; open fewer files at once": (
        "the answer to one body shows at most {} chunks; pin fewer files at once"
    ),
    "cannot delete the S3 key {}: it does not refer to a {}": "{} is not the key of a {}",
    "this session has no upload in progress for inode {}; start the upload again": (
        "inode {} is not a put in flight of this session; begin again"
    ),
    "too many uploads in progress: a session can have at most {}; finish or cancel some": (
        "a session has at most {} puts in flight; commit or abandon some"
    ),
    "cannot store a file of {} bytes: a file can have at most {} chunks of {} bytes each": (
        "{} bytes are more than {} chunks of {}"
    ),
    "the file is too large: the limit is {} chunks of {} bytes": "a file has at most {} chunks of {} bytes",
    "cannot assign new file servers to chunk {} of inode {}: the chunk {}, but the request expects it to be at "
    "version {}": "chunk {} of inode {} {}, not at {}",
    "cannot assign new file servers to a chunk: the request asks to keep a server that is not "
    "assigned to the chunk. The field `keep` may list only {}": "the chain is {}; keep some of these",
    "cannot finish the upload: chunk {} has {} bytes; expected {} (the last chunk may be smaller, but not empty)": (
        "chunk {} has {} bytes; all but the last have {}, none has 0"
    ),
    "cannot finish the upload: chunk {} was written to the servers {}, but was assigned to {}": (
        "chunk {} is on {}, but its chain is {}"
    ),
    "too many open files: a session can read at most {} at once; close some": (
        "a session reads at most {} files at once; end some"
    ),
    "cannot move a chunk to {}; list at least one server, without duplicates": (
        "a chunk cannot be on {}; name one server or more, each once"
    ),
    "the file server {} was started with the wrong data folder. That folder (id {}) belongs to {}. "
    "Give each server its original folder": (
        "{} has the store {}, which is that of {}; give each server the folder that it had"
    ),
    "the file server {} was started with the wrong data folder. That folder has the id {} instead of "
    "{}; give the server its original folder, or an empty one": (
        "{} has the store {}, and had {} before; give it the folder that it had, or an empty one"
    ),
    "there is no file server {}, or it has never connected": "no file server {} ever reported",
    "cannot merge the appended pieces of a file into one chunk: the file was removed or changed in the meantime": (
        "the file has gone, or no longer has these parts"
    ),
    "{} would have {} bytes, but the limit is {}": "{} would have {} bytes; a file has at most {}",
    "cannot merge the chunks of a file: the file was modified during the merge": (
        "the file has been written since the join began"
    ),
    "the file was removed or replaced": "the file has gone, or was replaced",
    "cannot modify the file in place: the request must not set `is_append` (the request has kept_size={} and "
    "size={}; the file has {} bytes)": "a file of {1} bytes cannot keep {0} of {2}, or be an append",
    "cannot modify the file in place: the request asks to preserve the first {} bytes. That number "
    "must not exceed the file's old size ({} bytes) or its new size ({} bytes)": (
        "a file of {2} bytes cannot keep {0} of {1}, or be an append"
    ),
    "cannot modify the file in place: the range at offset {} overlaps the previous range, or ends past the file "
    "size {}": "the span at {} overlaps the one before, or ends behind {}",
    "cannot modify the file in place: {} bytes were uploaded, but the byte ranges to be written add up to a "
    "different size": "the spans do not add up to the {} bytes of the put",
    "the file system already has the volume id {}, which cannot be changed": (
        "this is the volume {}; it cannot become another one"
    ),
    "invalid chunk size {}: it must be a multiple of {} up to {}": (
        "a chunk size of {}; it must be a multiple of {} up to {}"
    ),
    "cannot upgrade the metadata to format {}. This server can upgrade only to format {}, and only "
    "after the earlier upgrade that gives each file an id has run": (
        "format {} cannot be allowed; format {} can, once ids are allowed"
    ),
    "the folder {} in the path {} does not exist": "there is no {} in the path {}",
    "{} goes through more than {} symbolic links": "{} leads over more than {} symbolic links",
    "{} is read-only, like everything in {}. To get a writable copy, use `zactor fs cp`. To remove a "
    "whole snapshot, run `zactor fs snapshot --remove NAME`": (
        "{} is read-only, since {} has the snapshots; copy files out with zactor fs cp, or remove a snapshot "
        "with: zactor fs snapshot --remove NAME"
    ),
    "{} in the path {} is a broken symbolic link": "{} in the path {} is a link that leads nowhere",
    "{} already exists, and is not a folder": "there is a {} already, and it is not a folder",
    "{} is a folder, and folders cannot have hard links; make a symbolic link": (
        "{} is a folder, and a folder has only one name; make a symbolic link"
    ),
    "{} has {} hard links, which is the limit; copy it instead": "{} has {} names, which is the limit; copy it",
    "the folder {} is not empty (entries: {})": "the folder {} is not empty: {} names are in it",
    "{} is not a folder; a folder can only replace an empty folder": (
        "{} is not a folder; a folder takes the place of an empty folder alone"
    ),
    "{} is a folder; a file can only replace another file": "{} is a folder; a file takes the place of a file alone",
    "{} is not a symbolic link": "{} is no symbolic link",
    "invalid extended attribute name {}; expected user.NAME, at most {} bytes": (
        "{} names no extended attribute; expected user.NAME, in up to {} bytes"
    ),
    "the extended attribute {} already exists": "there is an extended attribute {} already",
    "the extended attributes are too large: {} bytes, but the limit is {}": (
        "extended attributes of {} bytes; a file has at most {}"
    ),
    "invalid file name {}: it must not be empty or contain '/'": "{} is not a single name",
    "the {} is too long: {} bytes; the limit is {}": "a {} of {} bytes; the limit is {}",
    "the path {} must not contain '//' or end with '/'": (
        "the path {} has an empty part; write '/' once, and none at its end"
    ),
    "the path {} must not have {} as a component": "the path {} has a {} in it",
    "the metadata server cannot decode these changes: {}": "these are no changes of a namespace: {}",
    "the request has {} changes, but the limit is {}": "{} changes; one body has {}",
    "a lock cannot begin at {} and end at {}: the start must not be after the end": (
        "a lock cannot begin at {} and end at {}"
    ),
    "cannot finish the upload: the request lists the servers {} for chunk {}, but it must list at "
    "least {} servers, without duplicates": "chunk {1} is on {0}; it must be on {2} different servers",
    "cannot finish the upload: chunk {} is at version {}, but the client reports version {}": (
        "chunk {} is at version {}, not {}"
    ),
    "cannot finish the upload: chunk {} was not allocated by the metadata server": "chunk {} was not allocated",
    "cannot finish the upload: the chunks do not add up to {} bytes, the declared size of the file": (
        "the chunks do not add up to {} bytes"
    ),
    "{} was written in place (modified through a mount), and this client is too old for such files; upgrade this "
    "client to zactor 0.6 or later to read it": (
        "{} was written in place; upgrade this client to zactor 0.6 or later to read it"
    ),
    "this mounted folder has lost its file locks. Either it could not reach the metadata server for too long, "
    "or the file system was restored": (
        "the mount has lost its locks: it was silent for too long, or the files were restored"
    ),
    "cannot write to {}: the file would be too fragmented, with more than {} separately stored ranges; write to "
    "another file": "{} would have more than {} chunks or ranges; write to another file",
    "cannot move chunk {} of inode {}: the request expects the chunk on the file servers {}, but the chunk has "
    "been moved or deleted": "chunk {} of inode {} is not on {} any more",
    "{} snapshots are already in progress, which is the limit; try again when one has finished": (
        "{} snapshots are being taken, which is the limit; wait for them"
    ),
}
"""Maps each present text to its old text; see `zactor.replication.old_wording`."""
