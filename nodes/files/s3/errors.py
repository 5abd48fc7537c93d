"""The error codes of S3 with their HTTP statuses, and the code for each refusal of the file system."""

from __future__ import annotations

from zactor.errors import Corrupt, Failure
from zactor.replication.messages import NoSpace

from .. import messages as files

_CODES = {
    400: "AuthorizationHeaderMalformed BadDigest BadRequest EntityTooLarge EntityTooSmall IncompleteBody "
    "InvalidArgument InvalidBucketName InvalidDigest InvalidPart InvalidPartOrder InvalidRequest InvalidStorageClass "
    "InvalidURI KeyTooLongError MalformedTrailerError MalformedXML MaxMessageLengthExceeded MetadataTooLarge "
    "RequestHeaderSectionTooLarge RequestTimeout XAmzContentSHA256Mismatch",
    403: "AccessDenied AccessForbidden InvalidAccessKeyId RequestTimeTooSkewed SignatureDoesNotMatch",
    404: "NoSuchBucket NoSuchKey NoSuchUpload NoSuchVersion",
    405: "MethodNotAllowed",
    409: "BucketAlreadyExists BucketNotEmpty ConditionalRequestConflict KeyConflict",
    411: "MissingContentLength",
    412: "PreconditionFailed",
    416: "InvalidPartNumber InvalidRange",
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
    files.ReadOnly: "AccessDenied",
    files.TooMany: "SlowDown",
    NoSpace: "InsufficientStorage",
    Corrupt: "InternalError",
}


class S3Error(Exception):
    """An error that is sent to the S3 client: a code of S3, a text for people, and the `details` that AWS adds."""

    def __init__(self, code: str, text: str, **details: str | int) -> None:
        super().__init__(text)
        self.code = code
        self.status = STATUS[code]
        self.details = details
        self.headers: dict[str, str] = {}


def bad_argument(name: str, value: str, expected: str) -> S3Error:
    """Return the `InvalidArgument` error for a parameter or a header with a wrong value."""
    text = f"{name}: expected {expected}, found {value[:30]!r}"
    return S3Error("InvalidArgument", text, ArgumentName=name, ArgumentValue=value[:200])


def error_of(failure: Failure) -> S3Error:
    """Translate a failure of the file system into an S3 error. The default is `ServiceUnavailable`: clients retry."""
    code = _REFUSALS.get(type(failure), "ServiceUnavailable")
    hint = "; keys are paths here, so `a` cannot exist beside `a/b`" if code == "KeyConflict" else ""
    error = S3Error(code, f"{failure}{hint}")
    if code == "PreconditionFailed":
        error.details["Condition"] = "If-None-Match" if isinstance(failure, files.AlreadyExists) else "If-Match"
    return error
