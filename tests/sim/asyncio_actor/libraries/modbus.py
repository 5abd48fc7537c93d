"""pymodbus: its client writes a text to the registers of its server, and reads them again."""

from echoes import EchoClient
from pymodbus import ModbusException
from pymodbus.client import AsyncModbusTcpClient
from pymodbus.server import ModbusTcpServer
from pymodbus.simulator import DataType, SimData, SimDevice

from zactor import AsyncioActor


class Site(AsyncioActor):
    async def main(self):
        device = SimDevice(1, [SimData(0, count=100, datatype=DataType.REGISTERS)])
        await ModbusTcpServer(device, address=(self.address, 502)).serve_forever()


class Client(EchoClient):
    async def main(self):
        self.modbus = AsyncModbusTcpClient("site", reconnect_delay=0)

    def errors(self):
        return (ModbusException,)

    async def echo(self, text):
        if not self.modbus.connected:
            await self.modbus.connect()
        head = list(text[:100].encode())
        answer = await self.modbus.readwrite_registers(read_count=len(head), values=head)
        return bytes(answer.registers).decode() + text[100:]
