"""The errors of S3, and which of them stands for each refusal of the file system."""

from __future__ import annotations

from zactor.errors import Corrupt, Failure
from zactor.replication.messages import NoSpace

from .. import messages as files

_CODES = {
    400: "AuthorizationHeaderMalformed BadDigest EntityTooLarge EntityTooSmall IncompleteBody InvalidArgument "
    "InvalidBucketName InvalidDigest InvalidPart InvalidPartOrder InvalidRequest InvalidURI KeyTooLongError "
    "MalformedXML MaxMessageLengthExceeded MetadataTooLarge RequestHeaderSectionTooLarge RequestTimeout "
    "XAmzContentSHA256Mismatch",
    403: "AccessDenied InvalidAccessKeyId RequestTimeTooSkewed SignatureDoesNotMatch",
    404: "NoSuchBucket NoSuchKey NoSuchUpload",
    409: "BucketAlreadyExists BucketNotEmpty KeyConflict",
    411: "MissingContentLength",
    412: "PreconditionFailed",
    416: "InvalidRange",
    500: "InternalError",
    501: "NotImplemented",
    503: "ServiceUnavailable SlowDown",
    507: "InsufficientStorage",
}
STATUS = {code: status for status, codes in _CODES.items() for code in codes.split()}

_REFUSALS: dict[type[Failure], str] = {
    files.AlreadyExists: "PreconditionFailed",
    files.OtherVersion: "PreconditionFailed",
    files.AttributesTooLarge: "MetadataTooLarge",
    files.BadPath: "InvalidArgument",
    files.FileTooLarge: "EntityTooLarge",
    files.IsAFolder: "KeyConflict",
    files.NotAFolder: "KeyConflict",
    files.Loop: "KeyConflict",
    files.NotEmpty: "BucketNotEmpty",
    files.NotFound: "NoSuchBucket",
    files.NoRoom: "InsufficientStorage",
    files.TooMany: "SlowDown",
    NoSpace: "InsufficientStorage",
    Corrupt: "InternalError",
}


class S3Error(Exception):
    """An error for the client: its code in S3, and words for people."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(text)
        self.code = code
        self.status = STATUS[code]


def error_of(failure: Failure) -> S3Error:
    """Return the error for a failure that its call has not expected. Clients repeat what is `ServiceUnavailable`."""
    code = _REFUSALS.get(type(failure), "ServiceUnavailable")
    hint = "; keys are paths here, so `a` cannot stand beside `a/b`" if code == "KeyConflict" else ""
    return S3Error(code, f"{failure}{hint}")
