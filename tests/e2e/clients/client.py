"""Uses the client that openapi-python-client generated, with its defaults: client.py URL PHOTO TOKEN

`run.sh` puts the generated package `stegcluster_client` on the module path.
"""

import base64
import io
import pathlib
import sys

from stegcluster_client import AuthenticatedClient, Client, models
from stegcluster_client.api.admin import export, restore_records
from stegcluster_client.api.cluster import status
from stegcluster_client.api.images import capacity, embed, extract, mark, trace
from stegcluster_client.api.ledger import page
from stegcluster_client.types import File

SECRET = b"meet at noon \xff\x00"
JPEG_MAGIC = b"\xff\xd8\xff"


def file(data, name="photo.jpg"):
    return File(io.BytesIO(data), name)


def expect(model, response):
    assert isinstance(response, model), response
    return response


def embed_and_extract(client):
    body = models.EmbedBody(file=file(SECRET, "note.bin"))
    embedded = expect(models.EmbedResponse, embed.sync(client=client, body=body))
    assert [warning.code for warning in embedded.warnings] == ["no_passphrase"], embedded.warnings
    stego = base64.b64decode(embedded.stego_image_b64)
    extracted = expect(models.ExtractResponse, extract.sync(client=client, body=models.ExtractBody(file=file(stego))))
    assert (base64.b64decode(extracted.recovered_b64), extracted.recovered_name) == (SECRET, "note.bin"), extracted


def mark_and_trace(client, photo):
    marked = mark.sync(client=client, body=models.MarkBody(file=file(photo), for_="Zoë"))
    copy = base64.b64decode(expect(models.MarkResponse, marked).image_b64)
    assert copy.startswith(JPEG_MAGIC)
    # The leak has another digest than the copy, so only its watermark identifies it.
    leak = copy + b"changed"
    for body in [models.TraceBody(file=file(leak)), models.TraceBody(file=file(leak), original=[file(photo)])]:
        traced = expect(models.TraceResponse, trace.sync(client=client, body=body))
        assert [record.mark.for_ for record in traced.records] == ["Zoë"], traced
        assert [len(corner) for corner in traced.images[0].outline] == [2] * 4, traced


def options_and_errors(client, cover):
    body = models.CapacityBody(cover=file(cover), encrypted=True)
    assert expect(models.CapacityResponse, capacity.sync(client=client, body=body)).encrypted
    body = models.EmbedBody(file=file(SECRET), cover=file(cover), passphrase="open")
    body.metadata = models.Metadata.NO_LOCATION
    embedded = expect(models.EmbedResponse, embed.sync(client=client, body=body))
    stego = base64.b64decode(embedded.stego_image_b64)
    problem = extract.sync(client=client, body=models.ExtractBody(file=file(stego), passphrase="wrong"))
    assert expect(models.Problem, problem).code == models.Code.NO_PAYLOAD, problem


def ledger_and_status(client):
    records = expect(models.RecordsResponse, page.sync(client=client, for_="Zoë")).records
    assert len(records) == 1, records
    lines = expect(File, export.sync(client=client)).payload.readlines()
    record = next(line for line in lines if records[0].id.encode() in line)
    expect(models.RestoreResponse, restore_records.sync(client=client, body=file(record)))
    assert len(expect(models.ClusterStatus, status.sync(client=client)).nodes) == 1


def main():
    url, photo, token = sys.argv[1:]
    client = Client(url, raise_on_unexpected_status=True)
    embed_and_extract(client)
    mark_and_trace(client, pathlib.Path(photo).read_bytes())
    options_and_errors(client, pathlib.Path(photo).read_bytes())
    ledger_and_status(AuthenticatedClient(url, token=token, raise_on_unexpected_status=True))
    print("the Python client works")


if __name__ == "__main__":
    main()
